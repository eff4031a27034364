use crate::model::{Field, Type, Versions};

/// A condition on the message version, simplified for the versions that a structure supports.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Condition {
    Always,
    Never,
    If(String),
}

impl Condition {
    pub(crate) fn of(versions: Versions, within: Versions) -> Condition {
        let both = versions.intersection(within);
        if both.is_empty() {
            return Condition::Never;
        }
        Condition::If(match (both.first > within.first, both.last < within.last) {
            (false, false) => return Condition::Always,
            (true, false) => format!("version >= {}", both.first),
            (false, true) => format!("version <= {}", both.last),
            (true, true) => format!("({}..={}).contains(&version)", both.first, both.last),
        })
    }

    /// The condition as an expression: a literal, or `variable`, which holds its value.
    pub(crate) fn named(&self, variable: &str) -> String {
        match self {
            Condition::Always => "true".to_owned(),
            Condition::Never => "false".to_owned(),
            Condition::If(_) => variable.to_owned(),
        }
    }

    /// Code that runs `yes` if the condition holds, and `no` otherwise.
    pub(crate) fn choose(&self, yes: &str, no: &str) -> String {
        match self {
            Condition::Always => yes.to_owned(),
            Condition::Never => no.to_owned(),
            Condition::If(condition) if no.is_empty() => format!("if {condition} {{ {yes} }}"),
            Condition::If(condition) => format!("if {condition} {{ {yes} }} else {{ {no} }}"),
        }
    }
}

/// Whether the field is generated as an `ErrorCode` instead of an `i16`.
pub(crate) fn is_error_code(field: &Field) -> bool {
    field.field_type == Type::Int16 && field.name.ends_with("ErrorCode")
}

/// The field's Rust type, without `Option`.
pub(crate) fn rust_type(field: &Field) -> String {
    if is_error_code(field) { "ErrorCode".to_owned() } else { type_name(&field.field_type) }
}

fn type_name(of: &Type) -> String {
    match of {
        Type::Structure(name) => name.clone(),
        Type::Array(of) => format!("Vec<{}>", type_name(of)),
        Type::String => "Str".to_owned(),
        Type::Bytes => "Bytes".to_owned(),
        Type::Records => "Records".to_owned(),
        Type::Uuid => "Uuid".to_owned(),
        scalar => method(scalar).to_owned(),
    }
}

/// The method of `Reader` and `Writer` for a type of fixed size.
pub(crate) fn method(of: &Type) -> &'static str {
    match of {
        Type::Bool => "bool",
        Type::Int8 => "i8",
        Type::Int16 => "i16",
        Type::Uint16 => "u16",
        Type::Int32 => "i32",
        Type::Uint32 => "u32",
        Type::Int64 => "i64",
        Type::Float64 => "f64",
        Type::Uuid => "uuid",
        Type::String => "string",
        other => unreachable!("{other} has no fixed size"),
    }
}

/// The default as an expression of the field's type.
pub(crate) fn default_value(field: &Field) -> String {
    if field.default.as_deref() == Some("null") {
        return "None".to_owned();
    }
    let given = field.default.as_deref();
    let value = match &field.field_type {
        _ if is_error_code(field) => format!("ErrorCode({})", given.unwrap_or("0")),
        Type::Bool => given.unwrap_or("false").to_owned(),
        Type::Float64 => given.unwrap_or("0.0").to_owned(),
        Type::Uuid => "Uuid::ZERO".to_owned(),
        Type::String => "Str::new()".to_owned(),
        Type::Bytes => "Bytes::new()".to_owned(),
        // Kafka's default is null even where null cannot be written.
        Type::Records if field.is_option() => return "None".to_owned(),
        Type::Records => "Records::Bytes(Bytes::new())".to_owned(),
        Type::Structure(name) => format!("{name}::default()"),
        Type::Array(_) => "Vec::new()".to_owned(),
        _ => given.unwrap_or("0").to_owned(),
    };
    if field.is_option() { format!("Some({value})") } else { value }
}

/// An expression that is true if `value` differs from the field's default.
pub(crate) fn differs_from_default(field: &Field, value: &str) -> String {
    let empty_by_default =
        matches!(field.field_type, Type::String | Type::Bytes | Type::Array(_) | Type::Records);
    match (field.is_option(), field.default.as_deref()) {
        (true, Some("null")) => format!("{value}.is_some()"),
        (true, _) if field.field_type == Type::Records => format!("{value}.is_some()"),
        (true, _) if empty_by_default => {
            format!("!{value}.as_ref().is_some_and(|value| value.is_empty())")
        }
        (false, _) if empty_by_default => format!("!{value}.is_empty()"),
        (false, _) if field.field_type == Type::Bool => {
            let negation = if field.default.as_deref() == Some("true") { "!" } else { "" };
            format!("{negation}{value}")
        }
        _ => format!("{value} != {}", default_value(field)),
    }
}
