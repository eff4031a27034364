use std::fmt::Write;

use crate::code::{
    Condition, default_value, differs_from_default, is_error_code, method, rust_type,
};
use crate::model::{Field, Schema, Structure, Type, Versions};
use crate::names::snake;

/// Generates one module per message, with its structures and codecs.
///
/// The including module must import `ErrorCode`, `base::wire::*`, `base::Uuid` and `bytes::Bytes`.
/// The generated macro `macro_name` passes every message type to a callback macro, prefixed with
/// `path` (`$crate` or one of its modules).
pub fn generate_messages<'a>(
    schemas: impl IntoIterator<Item = &'a Schema>,
    macro_name: &str,
    path: &str,
) -> String {
    let mut out = String::new();
    let mut paths = String::new();
    for schema in schemas.into_iter().filter(|schema| !schema.versions.is_empty()) {
        let (module, name) = (snake(schema.name()), schema.name());
        let _ = writeln!(out, "/// The structures of {name}.\npub mod {module} {{\nuse super::*;");
        message(&mut out, schema);
        for structure in schema.structures() {
            Generator { structure: &structure, schema }.write(&mut out);
        }
        let _ = writeln!(out, "}}\npub use {module}::{name};");
        let _ = write!(paths, "{path}::{name}, ");
    }
    let _ = writeln!(
        out,
        "/// Calls the macro `$callback` with the paths of all messages of this crate.\n\
         #[macro_export]\nmacro_rules! {macro_name} {{\n\
         ($callback:ident) => {{ $callback! {{ {paths} }} }};\n}}"
    );
    out
}

fn message(out: &mut String, schema: &Schema) {
    let (name, Versions { first, last }) = (schema.name(), schema.versions);
    let _ = writeln!(
        out,
        "impl Message for {name} {{
            const NAME: &'static str = \"{name}\";
            const VERSIONS: std::ops::RangeInclusive<i16> = {first}..={last};
        }}"
    );
}

struct Generator<'a> {
    structure: &'a Structure,
    schema: &'a Schema,
}

impl Generator<'_> {
    fn write(&self, out: &mut String) {
        self.declaration(out);
        self.default(out);
        let _ = writeln!(out, "impl Structure for {} {{", self.structure.name);
        self.read(out);
        self.write_fields(out);
        out.push_str("}\n");
    }

    /// The versions in which the structure's code runs.
    fn range(&self) -> Versions {
        self.structure.versions.intersection(self.schema.versions)
    }

    fn flexible(&self) -> Condition {
        Condition::of(self.schema.flexible, self.range())
    }

    fn flexible_of(&self, field: &Field) -> String {
        if field.inflexible { "false".to_owned() } else { self.flexible().named("flexible") }
    }

    fn present(&self, field: &Field) -> Condition {
        Condition::of(field.versions, self.range())
    }

    /// Whether null may be written, in the versions that have the field.
    fn nullable(&self, field: &Field) -> Condition {
        Condition::of(field.nullable, field.versions.intersection(self.range()))
    }

    fn tagged(&self) -> Vec<&Field> {
        let fields = self.structure.fields.iter().filter(|field| field.tag.is_some());
        let mut tagged: Vec<_> = fields.collect();
        tagged.sort_by_key(|field| field.tag);
        tagged
    }

    fn declaration(&self, out: &mut String) {
        let name = &self.structure.name;
        let _ = writeln!(
            out,
            "/// Versions {}.\n#[derive(Clone, Debug, PartialEq)]\npub struct {name} {{",
            self.range()
        );
        for field in &self.structure.fields {
            let mut doc = format!("`{}`, versions {}", field.field_type, field.versions);
            if field.is_option() {
                let _ = write!(doc, ", null in {}", field.nullable);
            }
            if let Some(default) = &field.default {
                let _ = write!(doc, ", default {default}");
            }
            let mut rust = rust_type(field);
            if field.is_option() {
                rust = format!("Option<{rust}>");
            }
            let _ = writeln!(out, "/// {doc}.\npub {}: {rust},", snake(&field.name));
        }
        out.push_str("/// Tagged fields that the schema does not know.\n");
        out.push_str("pub unknown_tags: UnknownTags,\n}\n");
    }

    fn default(&self, out: &mut String) {
        let name = &self.structure.name;
        let _ = writeln!(out, "impl Default for {name} {{ fn default() -> Self {{ Self {{");
        for field in &self.structure.fields {
            let _ = writeln!(out, "{}: {},", snake(&field.name), default_value(field));
        }
        out.push_str("unknown_tags: UnknownTags(Vec::new()) } } }\n");
    }

    fn head(&self, out: &mut String) {
        if let Condition::If(condition) = self.flexible() {
            let _ = writeln!(out, "let flexible = {condition};");
        }
    }

    fn read(&self, out: &mut String) {
        out.push_str(
            "#[inline(never)]
            fn read_fields(&mut self, decoder: &mut Decoder<'_>, version: i16) {\n",
        );
        self.head(out);
        for field in self.structure.fields.iter().filter(|field| field.tag.is_none()) {
            let statements = self.read_field(field, &self.flexible_of(field));
            let _ = writeln!(out, "{}", self.present(field).choose(&statements, ""));
        }
        let _ = writeln!(out, "{}\n}}", self.flexible().choose(&self.read_tags(), ""));
    }

    fn read_tags(&self) -> String {
        let mut arms = String::new();
        for field in self.tagged() {
            let tag = field.tag.unwrap_or_default();
            let reject =
                format!("decoder.fail(DecodeError::TagNotInVersion {{ tag: {tag}, version }});");
            // A repeated tag replaces the earlier value.
            let statements = format!(
                "{} = {};\n{}\ndecoder.tag_end(tag);",
                place(field),
                default_value(field),
                self.read_field(field, "true")
            );
            let body = self.present(field).choose(&statements, &reject);
            let _ = writeln!(arms, "{tag} => {{ {body} }}");
        }
        if arms.is_empty() {
            return "decoder.unknown_tags(&mut self.unknown_tags);".to_owned();
        }
        format!(
            "for _ in 0..decoder.tag_count() {{
                let Some(tag) = decoder.tag() else {{ return }};
                match tag.number {{
                    {arms}
                    _ => decoder.unknown_tag(&mut self.unknown_tags, tag),
                }}
            }}"
        )
    }

    /// Statements that read a field which has its default value.
    fn read_field(&self, field: &Field, flexible: &str) -> String {
        let (name, place) = (&field.name, place(field));
        let value = match field.is_option() {
            true => format!("{place}.get_or_insert_default()"),
            false => format!("&mut {place}"),
        };
        let nullable = self.nullable(field);
        let length = format!("{flexible}, \"{name}\"");
        match &field.field_type {
            Type::String => nullable.choose(
                &format!("decoder.nullable_string(&mut {place}, {length});"),
                &format!("decoder.string({value}, {length});"),
            ),
            Type::Bytes => nullable.choose(
                &format!("decoder.nullable_bytes(&mut {place}, {flexible});"),
                &format!("decoder.bytes({value}, {length});"),
            ),
            Type::Records => nullable.choose(
                &format!("decoder.nullable_records(&mut {place}, {flexible});"),
                &format!("decoder.records({value}, {length});"),
            ),
            Type::Array(of) => {
                let elements = match of.as_ref() {
                    Type::Structure(of) => {
                        format!("{of}::read_elements({value}, decoder, count, version);")
                    }
                    Type::String => format!("decoder.string_elements({value}, count, {length});"),
                    scalar => format!("decoder.{}_elements({value}, count);", method(scalar)),
                };
                nullable.choose(
                    &format!(
                        "match decoder.nullable_array({length}) {{
                            Some(count) => {{ {elements} }} None => {place} = None }}"
                    ),
                    &format!("let count = decoder.array({length}); {elements}"),
                )
            }
            Type::Structure(of) => {
                let is_null = format!("decoder.is_null_structure({})", field.tag.is_some());
                let read = format!("{of}::read_fields({value}, decoder, version);");
                nullable
                    .choose(&format!("if {is_null} {{ {place} = None; }} else {{ {read} }}"), &read)
            }
            _ if is_error_code(field) => format!("decoder.i16(&mut {place}.0);"),
            scalar => format!("decoder.{}({value});", method(scalar)),
        }
    }

    fn write_fields(&self, out: &mut String) {
        out.push_str(
            "#[inline(never)]
            fn write_fields(&self, writer: &mut Writer, version: i16) {\n",
        );
        self.head(out);
        for field in self.structure.fields.iter().filter(|field| field.tag.is_none()) {
            let value = self.write_field(field, &self.flexible_of(field), "writer");
            let _ =
                writeln!(out, "{}", self.present(field).choose(&value, &self.reject_if_set(field)));
        }
        let write_tags = self.write_tags();
        let mut no_tags = "writer.no_tags(&self.unknown_tags, version);".to_owned();
        for field in self.tagged() {
            no_tags.push_str(&self.reject_if_set(field));
        }
        let _ = writeln!(out, "{}\n}}", self.flexible().choose(&write_tags, &no_tags));
    }

    /// Code that rejects a non-default value in a version without the field.
    fn reject_if_set(&self, field: &Field) -> String {
        if field.ignorable {
            return String::new();
        }
        let name = &field.name;
        let differs = differs_from_default(field, &place(field));
        format!("if {differs} {{ writer.fail_absent(\"{name}\", version); }}")
    }

    fn write_tags(&self) -> String {
        let tagged = self.tagged();
        if tagged.is_empty() {
            return "writer.only_unknown_tags(&self.unknown_tags);".to_owned();
        }
        let mut out = "let mut known = 0;\n".to_owned();
        let mut body = String::new();
        let mut from = 0;
        for field in tagged {
            let tag = field.tag.unwrap_or_default();
            let differs = differs_from_default(field, &place(field));
            let count = format!("if {differs} {{ known += 1; }}");
            let _ =
                writeln!(out, "{}", self.present(field).choose(&count, &self.reject_if_set(field)));
            let write = format!(
                "if {differs} {{
                    let mut size = Writer::counting();
                    let sizing = &mut size;
                    {}
                    writer.tag({tag}, size.len());
                    {}
                }}",
                self.write_field(field, "true", "sizing"),
                self.write_field(field, "true", "writer"),
            );
            let _ = writeln!(
                body,
                "writer.known_tag(&self.unknown_tags, {tag});
                writer.unknown_tags(&self.unknown_tags, {from}, {tag});
                {}",
                self.present(field).choose(&write, "")
            );
            from = tag + 1;
        }
        format!(
            "{out} if known == 0 && self.unknown_tags.0.is_empty() {{ return writer.i8(0); }}
            writer.tag_count(known, &self.unknown_tags);\n{body}\
            writer.unknown_tags(&self.unknown_tags, {from}, UNKNOWN_TAGS_END);"
        )
    }

    /// Statements that write a field to `writer`.
    fn write_field(&self, field: &Field, flexible: &str, writer: &str) -> String {
        let name = &field.name;
        let value =
            |place: &str, borrowed: &str| write_value(field, flexible, writer, place, borrowed);
        if !field.is_option() {
            let place = place(field);
            return value(&place, &format!("&{place}"));
        }
        let null = match (&field.field_type, field.tag) {
            (Type::String, _) => format!("{writer}.null_string({flexible});"),
            (Type::Structure(_), Some(_)) => format!("{writer}.i8(0);"),
            (Type::Structure(_), None) => format!("{writer}.i8(-1);"),
            _ => format!("{writer}.null({flexible});"),
        };
        let reject = format!("{writer}.fail(EncodeError::Null {{ field: \"{name}\" }});");
        let mut some = value("value", "value");
        if matches!(field.field_type, Type::Structure(_)) {
            let marked = format!("{writer}.i8(1);");
            some = format!("{} {some}", self.nullable(field).choose(&marked, ""));
        }
        format!(
            "match &{} {{ Some(value) => {{ {some} }} None => {{ {} }} }}",
            place(field),
            self.nullable(field).choose(&null, &reject)
        )
    }
}

fn place(field: &Field) -> String {
    format!("self.{}", snake(&field.name))
}

fn write_value(field: &Field, flexible: &str, writer: &str, place: &str, borrowed: &str) -> String {
    let name = &field.name;
    match &field.field_type {
        Type::String => format!("{writer}.string({borrowed}, {flexible}, \"{name}\");"),
        Type::Bytes => format!("{writer}.bytes({borrowed}, {flexible}, \"{name}\");"),
        Type::Records => format!("{writer}.records({borrowed}, {flexible}, \"{name}\");"),
        Type::Structure(_) => format!("{place}.write_fields({writer}, version);"),
        Type::Array(of) => {
            let head = format!("{writer}.array({place}.len(), {flexible}, \"{name}\");");
            match of.as_ref() {
                Type::Structure(of) => {
                    format!("{head} {of}::write_elements({borrowed}, {writer}, version);")
                }
                Type::String => {
                    format!("{head} {writer}.string_elements({borrowed}, {flexible}, \"{name}\");")
                }
                of => format!("{head} {writer}.{}_elements({borrowed});", method(of)),
            }
        }
        _ if is_error_code(field) => format!("{writer}.i16({place}.0);"),
        scalar => {
            let value = if place == "value" { "*value" } else { place };
            format!("{writer}.{}({value});", method(scalar))
        }
    }
}
