//! The fields of a record that validation needs.
//!
//! Tracking why a record is malformed costs as much as parsing it, so this parser only accepts or
//! rejects. It accepts the same records as [`crate::record::Fields`], which names the fault.

use base::varint::{VARINT_BYTES_MAX, VARLONG_BYTES_MAX, read_unsigned_varlong};

/// A record without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) has_key: bool,
    pub(crate) has_value: bool,
}

impl Head {
    /// The first record, its key and the bytes after it; `None` if it is incomplete or malformed.
    #[inline(always)]
    pub(crate) fn parse(mut bytes: &[u8]) -> Option<(Self, &[u8], &[u8])> {
        let size = length(&mut bytes)??;
        let (body, rest) = bytes.split_at_checked(size)?;
        // The attributes byte is unused.
        let body = &mut body.get(1..)?;
        let timestamp_delta = signed(zigzag(body, VARLONG_BYTES_MAX)?);
        let offset_delta = signed(u64::from(zigzag(body, VARINT_BYTES_MAX)? as u32)) as i32;
        let (key, has_value) = (field(body)?, field(body)?.is_some());
        let head = Self { timestamp_delta, offset_delta, has_key: key.is_some(), has_value };
        if !matches!(body, [0]) {
            check_headers(body)?;
        }
        Some((head, key.unwrap_or_default(), rest))
    }
}

#[inline]
fn check_headers(mut bytes: &[u8]) -> Option<()> {
    for _ in 0..length(&mut bytes)?? {
        // A header's key may not be null.
        field(&mut bytes)??;
        field(&mut bytes)?;
    }
    bytes.is_empty().then_some(())
}

/// `Some(None)` for a null field.
#[inline(always)]
fn field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Some(length) = length(bytes)? else { return Some(None) };
    let (field, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(Some(field))
}

/// `Some(None)` for a negative length.
#[inline(always)]
fn length(bytes: &mut &[u8]) -> Option<Option<usize>> {
    let zigzag = zigzag(bytes, VARINT_BYTES_MAX)? as u32;
    Some((zigzag & 1 == 0).then_some(zigzag as usize >> 1))
}

/// A varint, still zigzag-encoded.
#[inline(always)]
fn zigzag(bytes: &mut &[u8], bytes_max: usize) -> Option<u64> {
    let (value, rest) = match **bytes {
        [one @ ..0x80, ref rest @ ..] => (u64::from(one), rest),
        [one, two @ ..0x80, ref rest @ ..] => (u64::from(one & 0x7f) | u64::from(two) << 7, rest),
        _ => {
            std::hint::cold_path();
            let (value, size) = read_unsigned_varlong(bytes).ok()?;
            (value, bytes.get(size..).filter(|_| size <= bytes_max)?)
        }
    };
    *bytes = rest;
    Some(value)
}

fn signed(zigzag: u64) -> i64 {
    (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::Fields;

    /// Mostly 0, −1 and 1; also padded, overflowing and overlong encodings.
    fn varint() -> impl Strategy<Value = Vec<u8>> {
        let continued = prop_oneof![3 => Just(0x80), 1 => 0x80..=0xff_u8];
        let long = (prop::collection::vec(continued, 0..11), prop_oneof![Just(0), 0..0x80_u8]);
        prop_oneof![
            5 => (0..3_u8).prop_map(|byte| vec![byte]),
            1 => long.prop_map(|(first, last)| [first, vec![last]].concat()),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]

        #[test]
        fn both_parsers_accept_the_same_records(
            varints in prop::collection::vec(varint(), 5..11),
            excess in prop_oneof![5 => Just(0), 1 => -12..3],
        ) {
            let (body, mut bytes) = (varints.concat(), Vec::new());
            base::varint::write_varint(body.len() as i32 + excess, &mut bytes);
            bytes.extend(body);
            let mut fields = Fields { rest: &bytes };
            let expected = fields.record().ok().map(|record| {
                let head = Head {
                    timestamp_delta: record.timestamp_delta,
                    offset_delta: record.offset_delta,
                    has_key: record.key.is_some(),
                    has_value: record.value.is_some(),
                };
                (head, record.key.unwrap_or_default(), fields.rest)
            });
            prop_assert_eq!(Head::parse(&bytes), expected);
        }
    }
}
