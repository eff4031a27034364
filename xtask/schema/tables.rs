use std::fmt::Write;

use crate::code::is_error_code;
use crate::model::{Field, Kind, Schema, SchemaFile, Structure};
use crate::names::{camel, snake};

/// Generates `ApiKey`, its table, the `Request` implementations and the macro `every_request`.
pub fn generate_api_keys(files: &[SchemaFile]) -> String {
    let (mut variants, mut rows, mut links) = (String::new(), String::new(), String::new());
    let mut paths = String::new();
    for (key, schema) in requests(files) {
        let name = schema.name().strip_suffix("Request").unwrap_or(schema.name());
        let _ = writeln!(variants, "/// `{}`, {key}.\n{name} = {key},", schema.name());
        let listeners: Vec<_> = schema.listeners.iter().map(|name| listener(name)).collect();
        let versions = if schema.versions.is_empty() {
            "None".to_owned()
        } else {
            format!("Some(({}, {}))", schema.versions.first, schema.versions.last)
        };
        let flexible = if schema.flexible.is_empty() { i16::MAX } else { schema.flexible.first };
        let throttle = leading_throttle_version(files, key).unwrap_or(i16::MAX);
        let _ = writeln!(
            rows,
            "Facts {{ key: ApiKey::{name}, name: \"{name}\", versions: {versions}, \
             flexible_first: {flexible}, leading_throttle_first: {throttle}, \
             unstable: {}, listeners: &[{}] }},",
            schema.unstable,
            listeners.join(", ")
        );
        if let Some(response) = response(files, key).filter(|_| !schema.versions.is_empty()) {
            let visits = visit_error_codes(&response.structure.fields, &response.structures());
            let _ = write!(paths, "$crate::{name}Request, ");
            let _ = writeln!(
                links,
                "impl Request for {name}Request {{
                    const API_KEY: ApiKey = ApiKey::{name};
                    type Response = {name}Response;
                    fn visit_error_codes(
                        it: &Self::Response, visit: &mut impl FnMut(crate::ErrorCode),
                    ) {{ {visits} }}
                }}"
            );
        }
    }
    links.push_str(&generate_reencode_throttled(files));
    format!(
        "/// Every API that Kafka 4.4.0 has or had, by its number.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {{ {variants} }}
        static FACTS: &[Facts] = &[ {rows} ];
        {links}
        /// Calls the macro `$callback` with the paths of all requests.
        #[macro_export]
        macro_rules! every_request {{ ($callback:ident) => {{ $callback! {{ {paths} }} }}; }}"
    )
}

/// Generates the `ErrorCode` constants and their table from lines of `code|NAME|retriable`.
pub fn generate_errors(text: &str) -> Result<String, String> {
    let (mut constants, mut rows) = (String::new(), String::new());
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [code, name, retriable] = line.split('|').collect::<Vec<_>>()[..] else {
            return Err(format!("'{line}' does not have three columns"));
        };
        let message = default_message(name);
        let retriable = match retriable {
            "retriable" => true,
            "fatal" => false,
            other => return Err(format!("'{other}' is neither retriable nor fatal")),
        };
        let _ = writeln!(constants, "/// {code}\npub const {name}: ErrorCode = ErrorCode({code});");
        let _ = writeln!(
            rows,
            "ErrorFacts {{ code: ErrorCode({code}), name: \"{name}\", \
             retriable: {retriable}, message: {message:?} }},"
        );
    }
    Ok(format!(
        "#[allow(missing_docs)]\nimpl ErrorCode {{ {constants} }}\n\
         const ERRORS: &[ErrorFacts] = &[ {rows} ];"
    ))
}

/// Statements that visit the error codes of `it`, which has these fields. Its own codes come first.
fn visit_error_codes(fields: &[Field], structures: &[Structure]) -> String {
    let (mut own, mut nested) = (String::new(), String::new());
    for field in fields {
        let name = snake(&field.name);
        if is_error_code(field) {
            let _ = writeln!(own, "visit(it.{name});");
        } else if let Some(of) = structures.iter().find(|it| field.structure() == Some(&it.name)) {
            let visits = visit_error_codes(&of.fields, structures);
            if !visits.is_empty() {
                let _ = writeln!(nested, "for it in &it.{name} {{ {visits} }}");
            }
        }
    }
    own + &nested
}

/// Generates a function that sets the throttle time of responses that do not start with it.
fn generate_reencode_throttled(files: &[SchemaFile]) -> String {
    let mut arms = String::new();
    for schema in files.iter().flat_map(|file| &file.schemas) {
        let mut later_fields = schema.structure.fields.iter().skip(1);
        if schema.kind == Kind::Response
            && !schema.versions.is_empty()
            && later_fields.any(|it| snake(&it.name) == "throttle_time_ms")
            && let Some(name) = schema.name().strip_suffix("Response")
        {
            let _ = writeln!(
                arms,
                "ApiKey::{name} => {{
                    let mut response = {name}Response::decode(body, version).ok()?;
                    response.throttle_time_ms = response.throttle_time_ms.max(ms);
                    response.to_bytes_after(header, version).ok()
                }}"
            );
        }
    }
    format!(
        "pub(crate) fn reencode_throttled(
            key: ApiKey, version: i16, header: &[u8], body: &mut base::wire::Reader, ms: i32,
        ) -> Option<bytes::Bytes> {{ match key {{ {arms} _ => None }} }}"
    )
}

/// The first version of an API's response that starts with its throttle time.
fn leading_throttle_version(files: &[SchemaFile], key: i16) -> Option<i16> {
    let first = response(files, key)?.structure.fields.first()?;
    (snake(&first.name) == "throttle_time_ms").then_some(first.versions.first)
}

/// Spells out the name of an error: `UNKNOWN_TOPIC_ID` becomes "Unknown topic id."
fn default_message(name: &str) -> String {
    let words = name.trim_end_matches("_EXCEPTION").replace('_', " ");
    match words.split_at_checked(1) {
        Some((first, rest)) if name != "NONE" => format!("{first}{}.", rest.to_lowercase()),
        _ => String::new(),
    }
}

fn requests(files: &[SchemaFile]) -> Vec<(i16, &Schema)> {
    let schemas = files.iter().flat_map(|file| &file.schemas);
    let requests = schemas.filter(|schema| schema.kind == Kind::Request);
    let mut all: Vec<_> = requests.filter_map(|schema| Some((schema.key?, schema))).collect();
    all.sort_by_key(|(key, _)| *key);
    all
}

fn response(files: &[SchemaFile], key: i16) -> Option<&Schema> {
    let mut schemas = files.iter().flat_map(|file| &file.schemas);
    schemas.find(|it| it.kind == Kind::Response && it.key == Some(key))
}

fn listener(name: &str) -> String {
    format!("Listener::{}", camel(&name.to_ascii_uppercase()))
}
