//! Encodes any request and decodes any response from Kafka's schemas.
//!
//! A request is a flat JSON object that sets fields by name, at any depth. An array of structures
//! has one element unless it is set; the objects in it set fields for one element each. Bytes and
//! ids are hex strings.

use std::path::Path;
use std::sync::LazyLock;

use base::hex;
use schema::{Field, Schema, Type};
use serde_json::{Value, json};

pub(super) static SCHEMAS: LazyLock<Vec<Schema>> = LazyLock::new(|| {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src/protocol/schemas");
    let files = schema::read_directory(&directory).expect("the schemas are valid");
    files.into_iter().flat_map(|file| file.schemas).collect()
});

pub(super) fn schema(name: &str) -> &'static Schema {
    SCHEMAS.iter().find(|it| it.name() == name).unwrap_or_else(|| panic!("no schema {name}"))
}

/// One version of one message.
pub(super) struct Codec {
    pub(super) schema: &'static Schema,
    pub(super) version: i16,
}

impl Codec {
    fn is_flexible(&self) -> bool {
        self.schema.flexible.contains(self.version)
    }

    /// Later scopes override earlier ones.
    pub(super) fn encode(&self, scopes: &[&Value]) -> Vec<u8> {
        self.encode_fields(&self.schema.structure.fields, scopes)
    }

    /// Every scalar with the name of its field, in wire order.
    pub(super) fn decode(&self, bytes: &[u8]) -> Vec<(&'static str, Value)> {
        let (mut rest, mut values) = (bytes, Vec::new());
        self.decode_fields(&self.schema.structure.fields, &mut rest, &mut values);
        assert!(rest.is_empty(), "bytes after {} {}", self.schema.name(), self.version);
        values
    }

    fn encode_fields(&self, fields: &'static [Field], scopes: &[&Value]) -> Vec<u8> {
        let (mut out, mut tagged) = (Vec::new(), Vec::new());
        for field in fields.iter().filter(|field| field.versions.contains(self.version)) {
            let value = scopes.iter().rev().find_map(|scope| scope.get(&field.name));
            let bytes = self.encode_value(
                field,
                &field.field_type,
                value.unwrap_or(&default(field)),
                scopes,
            );
            match field.tag {
                None => out.extend(bytes),
                Some(_) if value.is_none() => {}
                Some(tag) => {
                    tagged.push([varint(tag as usize), varint(bytes.len()), bytes].concat())
                }
            }
        }
        if self.is_flexible() {
            out.extend([varint(tagged.len()), tagged.concat()].concat());
        }
        out
    }

    fn encode_value(
        &self,
        field: &'static Field,
        of: &Type,
        value: &Value,
        scopes: &[&Value],
    ) -> Vec<u8> {
        let length = |length: Option<usize>| match self.is_flexible() {
            true => varint(length.map_or(0, |it| it + 1)),
            false => length.map_or(-1, |it| it as i64).to_be_bytes()[8 - width(of)..].to_vec(),
        };
        match (of, value) {
            (Type::Structure(_), Value::Null) => vec![0xff],
            (Type::Structure(_), _) => {
                let is_nullable = field.field_type == *of && field.nullable.contains(self.version);
                let fields = self.encode_fields(self.members(field), &[scopes, &[value]].concat());
                is_nullable.then_some(1).into_iter().chain(fields).collect()
            }
            (_, Value::Null) => length(None),
            (Type::Array(of), Value::Array(all)) => {
                let elements = all.iter().flat_map(|it| self.encode_value(field, of, it, scopes));
                length(Some(all.len())).into_iter().chain(elements).collect()
            }
            (Type::String, Value::String(text)) => {
                [length(Some(text.len())), text.clone().into()].concat()
            }
            (Type::Uuid, Value::String(text)) => unhex(&format!("{text:0>32}")),
            (_, Value::String(text)) => [length(Some(text.len() / 2)), unhex(text)].concat(),
            (_, Value::Bool(value)) => vec![u8::from(*value)],
            _ => value.as_i64().expect("an integer").to_be_bytes()[8 - width(of)..].to_vec(),
        }
    }

    fn decode_fields(
        &self,
        fields: &'static [Field],
        rest: &mut &[u8],
        out: &mut Vec<(&'static str, Value)>,
    ) {
        for field in
            fields.iter().filter(|it| it.versions.contains(self.version) && it.tag.is_none())
        {
            self.decode_value(field, &field.field_type, rest, out);
        }
        for _ in 0..if self.is_flexible() { read_varint(rest) } else { 0 } {
            let (tag, _length) = (read_varint(rest) as u32, read_varint(rest));
            let field = fields.iter().find(|field| field.tag == Some(tag)).expect("a known tag");
            self.decode_value(field, &field.field_type, rest, out);
        }
    }

    fn decode_value(
        &self,
        field: &'static Field,
        of: &Type,
        rest: &mut &[u8],
        out: &mut Vec<(&'static str, Value)>,
    ) {
        let length = match of {
            Type::Array(_) | Type::String | Type::Bytes | Type::Records => match self.is_flexible()
            {
                true => read_varint(rest).saturating_sub(1),
                false => integer(take(rest, width(of))).max(0) as usize,
            },
            _ => width(of),
        };
        let value = match of {
            Type::Array(of) => {
                return (0..length).for_each(|_| self.decode_value(field, of, rest, out));
            }
            Type::Structure(_) => {
                let is_nullable = field.field_type == *of && field.nullable.contains(self.version);
                if !is_nullable || take(rest, 1)[0] == 1 {
                    self.decode_fields(self.members(field), rest, out);
                }
                return;
            }
            Type::String => json!(String::from_utf8_lossy(take(rest, length))),
            Type::Bytes | Type::Records | Type::Uuid => json!(hex(take(rest, length))),
            _ => json!(integer(take(rest, length))),
        };
        out.push((&field.name, value));
    }

    fn members(&self, field: &'static Field) -> &'static [Field] {
        let shared = self.schema.shared.iter().find(|it| Some(&*it.name) == field.structure());
        shared.map_or(&field.fields, |structure| &structure.fields)
    }
}

fn default(field: &Field) -> Value {
    match (&field.field_type, field.default.as_deref()) {
        (_, Some("0x7fffffff")) => json!(i32::MAX),
        (_, Some(text)) if let Ok(value) = text.parse() => value,
        (Type::Array(of), _) if **of == Type::Int32 => json!([0]),
        (Type::Array(_), _) if field.structure().is_some() => json!([{}]),
        (Type::Array(_), _) => json!([]),
        (Type::String | Type::Bytes | Type::Records | Type::Uuid, _) => json!(""),
        _ => json!(0),
    }
}

/// The size of a value, or of its length in a version that is not flexible.
fn width(of: &Type) -> usize {
    match of {
        Type::Bool | Type::Int8 => 1,
        Type::Int16 | Type::Uint16 | Type::String => 2,
        Type::Int64 | Type::Float64 => 8,
        Type::Uuid => 16,
        _ => 4,
    }
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> &'a [u8] {
    rest.split_off(..length).expect("the response has all its fields")
}

fn integer(bytes: &[u8]) -> i64 {
    bytes[1..].iter().fold(i64::from(bytes[0] as i8), |value, byte| value << 8 | i64::from(*byte))
}

fn varint(value: usize) -> Vec<u8> {
    match value {
        ..0x80 => vec![value as u8],
        _ => [vec![value as u8 | 0x80], varint(value >> 7)].concat(),
    }
}

fn read_varint(rest: &mut &[u8]) -> usize {
    match usize::from(take(rest, 1)[0]) {
        byte @ ..0x80 => byte,
        byte => byte & 0x7f | read_varint(rest) << 7,
    }
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
