//! Frames and record batches whose fields can be invalid, which crates `protocol` and `records`
//! refuse to encode. Valid requests are typed: see [`crate::connection`].

use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

use crate::connection::CLIENT_ID;

/// A time in milliseconds that is constant within a test. It is recent, so that the default
/// retention keeps records with this timestamp.
pub fn recent_timestamp() -> i64 {
    static NOW_MS: LazyLock<i64> =
        LazyLock::new(|| UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis() as i64);
    *NOW_MS
}

/// A request frame with header version 1 and any API key, version and body.
pub fn request(api: i16, version: i16, correlation_id: i32, body: &[u8]) -> Vec<u8> {
    frame(&Bytes::default().i16(api).i16(version).i32(correlation_id).string(CLIENT_ID).raw(body).0)
}

/// Prefixes bytes with their length.
pub fn frame(bytes: &[u8]) -> Vec<u8> {
    let mut framed = Bytes::default();
    framed.bytes(bytes);
    framed.0
}

/// A buffer of big-endian fields.
#[derive(Debug, Default, Clone)]
pub struct Bytes(
    /// The encoded bytes.
    pub Vec<u8>,
);

impl Bytes {
    /// Appends one byte.
    pub fn i8(&mut self, value: i8) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }
    /// Appends two bytes.
    pub fn i16(&mut self, value: i16) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }
    /// Appends four bytes.
    pub fn i32(&mut self, value: i32) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }
    /// Appends eight bytes.
    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }
    /// Appends a STRING: an INT16 length and the text.
    pub fn string(&mut self, text: &str) -> &mut Self {
        self.i16(i16::try_from(text.len()).expect("a short text")).raw(text.as_bytes())
    }
    /// Appends BYTES: an INT32 length and the bytes.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.i32(i32::try_from(bytes.len()).expect("less than 2 GB")).raw(bytes)
    }
    /// Appends a zigzag VARINT.
    pub fn varint(&mut self, value: i32) -> &mut Self {
        let mut rest = (value << 1).cast_unsigned() ^ (value >> 31).cast_unsigned();
        while rest >= 0x80 {
            self.0.push((rest & 0x7f) as u8 | 0x80);
            rest >>= 7;
        }
        self.raw(&[rest as u8])
    }
    /// Appends bytes as they are.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// A record batch whose fields may contradict each other. The default is valid and has one record.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The values of the records.
    pub values: Vec<Vec<u8>>,
    /// Keys of the first records; the others have none.
    pub keys: Vec<Vec<u8>>,
    /// Overrides the record count.
    pub count: Option<i32>,
    /// Overrides the last offset delta.
    pub last_offset_delta: Option<i32>,
    /// Overrides the batch length.
    pub length: Option<i32>,
    /// The format version. Only 2 is valid in a Produce request.
    pub magic: i8,
    /// Codec and flags.
    pub attributes: i16,
    /// The time of the records, in milliseconds since 1970.
    pub timestamp: i64,
    /// Id and epoch of the producer, and the sequence of the first record.
    pub producer: (i64, i16, i32),
    /// XORed into the CRC.
    pub checksum_flip: u32,
    /// Overrides the encoded records.
    pub records: Option<Vec<u8>>,
}

impl Default for Batch {
    fn default() -> Batch {
        Batch {
            values: vec![b"value".to_vec()],
            keys: Vec::new(),
            count: None,
            last_offset_delta: None,
            length: None,
            magic: 2,
            attributes: 0,
            timestamp: recent_timestamp(),
            producer: (-1, -1, -1),
            checksum_flip: 0,
            records: None,
        }
    }
}

impl Batch {
    /// Encodes the batch for a Produce request.
    pub fn encode(&self) -> Vec<u8> {
        let actual = i32::try_from(self.values.len()).expect("few records");
        let count = self.count.unwrap_or(actual);
        let mut crc_input = Bytes::default();
        crc_input.i16(self.attributes).i32(self.last_offset_delta.unwrap_or(actual - 1));
        crc_input.i64(self.timestamp).i64(self.timestamp);
        let (id, epoch, sequence) = self.producer;
        crc_input.i64(id).i16(epoch).i32(sequence).i32(count);
        match &self.records {
            Some(records) => crc_input.raw(records),
            None => crc_input.raw(&self.encode_records()),
        };
        let length = i32::try_from(crc_input.0.len() + 9).expect("a small batch");
        let mut bytes = Bytes::default();
        bytes.i64(0).i32(self.length.unwrap_or(length)).i32(-1).i8(self.magic);
        let checksum = records::crc_of(&crc_input.0) ^ self.checksum_flip;
        bytes.i32(checksum.cast_signed()).raw(&crc_input.0);
        bytes.0
    }

    fn encode_records(&self) -> Vec<u8> {
        let mut records = Bytes::default();
        for (delta, value) in (0..).zip(&self.values) {
            let mut record = Bytes::default();
            record.i8(0).varint(0).varint(delta);
            match usize::try_from(delta).ok().and_then(|index| self.keys.get(index)) {
                Some(key) => record.varint(i32::try_from(key.len()).expect("a short key")).raw(key),
                None => record.varint(-1),
            };
            record.varint(i32::try_from(value.len()).expect("a short value")).raw(value).varint(0);
            records.varint(i32::try_from(record.0.len()).expect("short")).raw(&record.0);
        }
        records.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_are_zigzag_encoded() {
        let check = |value, expected: &[u8]| assert_eq!(Bytes::default().varint(value).0, expected);
        check(0, &[0]);
        check(-1, &[1]);
        check(63, &[126]);
        check(64, &[128, 1]);
        check(i32::MIN, &[255, 255, 255, 255, 15]);
    }
}
