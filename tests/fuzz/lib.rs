//! Seeded fuzz targets for the code that parses network input and files. A target panics when it
//! finds a bug. The tests run each of [`TARGETS`] briefly, and `cargo xtask campaign fuzz` for
//! minutes.
//!
//! [`sample()`] encodes valid messages from the schemas alone, as an oracle for the generated
//! codecs.
//!
//! Depends on the crates under test. Deliberately absent: coverage guidance.

mod batches;
mod flat;
mod heartbeats;
mod journals;
mod log_driver;
mod logins;
mod message_types;
mod recovery;
mod remote_metadata;
mod remote_objects;
mod remote_reads;
mod safe_stops;
mod sample;
mod small_files;
mod snapshots;

pub use batches::{mutated_batch, record_batch};
pub use message_types::{MessageType, Reencoded};
pub use recovery::fuzz_log_recovery;
pub use sample::{Shape, sample, schemas};
pub use small_files::fuzz_small_file;
pub use snapshots::{mutated_snapshot, producer_snapshot};

use std::sync::LazyLock;

use base::Random;
use base::wire::EncodeError;
use bytes::Bytes;
use schema::Schema;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name on the command line.
    pub name: &'static str,
    /// Generates and parses one input. Returns whether it was accepted.
    pub run: fn(&mut Random) -> bool,
}

/// Every target.
pub const TARGETS: &[Target] = &[
    Target { name: "messages", run: fuzz_message },
    Target { name: "flat-messages", run: flat::fuzz_message },
    Target { name: "batches", run: fuzz_batch },
    Target { name: "producers", run: |random| producer_snapshot(&mutated_snapshot(random)) },
    Target { name: "files", run: fuzz_small_file },
    Target { name: "journals", run: journals::fuzz_journal },
    Target { name: "remote-metadata", run: remote_metadata::fuzz_remote_metadata },
    Target { name: "remote-objects", run: remote_objects::fuzz_remote_object },
    Target { name: "remote-reads", run: remote_reads::fuzz_remote_read },
    Target { name: "heartbeat-fields", run: heartbeats::fuzz_field },
    Target { name: "safe-stop-fields", run: safe_stops::fuzz_field },
    Target { name: "logins", run: logins::fuzz_login },
    Target { name: "sasl-texts", run: logins::fuzz_text },
    Target { name: "logs", run: fuzz_log_recovery },
];

fn fuzz_message(random: &mut Random) -> bool {
    static SCHEMAS: LazyLock<Vec<Schema>> = LazyLock::new(|| schemas().expect("valid schemas"));
    let schema = &SCHEMAS[random.below(SCHEMAS.len() as u64) as usize];
    let kind = MessageType::named(schema.name()).expect("every schema has a generated type");
    let span = (kind.last - kind.first + 1) as u64;
    let version = kind.first + random.below(span) as i16;
    let mut bytes = sample(random, schema, version, Shape::Mixed);
    mutate(random, &mut bytes);
    decode(kind, version, &bytes)
}

fn fuzz_batch(random: &mut Random) -> bool {
    record_batch(&[&[0], &mutated_batch(random)[..]].concat())
}

/// Runs [`decode`] on `data[3..]`. The first two bytes select the type, the third the version.
pub fn decode_any(data: &[u8]) {
    let &[high, low, pick, ref bytes @ ..] = data else { return };
    let index = usize::from(u16::from_be_bytes([high, low])) % MessageType::all().count();
    let Some(kind) = MessageType::all().nth(index) else { return };
    let span = i16::from(pick) % (kind.last - kind.first + 1);
    decode(kind, kind.first + span, bytes);
}

/// Returns whether `bytes` decode as this message type and version.
///
/// # Panics
/// If the decoded message does not round-trip.
pub fn decode(kind: &MessageType, version: i16, bytes: &[u8]) -> bool {
    let input = Bytes::copy_from_slice(bytes);
    let Ok(first) = (kind.reencode)(input, version, version) else { return false };
    let written = match first.written {
        Ok(written) => written,
        // Kafka also decodes but cannot encode these: tags out of order, and a string that grew too
        // long when invalid UTF-8 was replaced.
        Err(EncodeError::TagOutOfOrder(_) | EncodeError::TooLong { .. }) => return true,
        Err(error) => panic!("{} {version} cannot be re-encoded: {error}", kind.name),
    };
    let second = (kind.reencode)(written.clone(), version, version)
        .unwrap_or_else(|error| panic!("{} {version} does not round-trip: {error}", kind.name));
    assert_eq!(second.trailing_bytes, 0, "{} {version} has trailing bytes", kind.name);
    assert_eq!(second.written, Ok(written), "{} {version} does not round-trip", kind.name);
    true
}

/// Applies one to three random mutations.
fn mutate(random: &mut Random, bytes: &mut Vec<u8>) {
    for _ in 0..=random.below(3) {
        let at = usize::try_from(random.below(bytes.len() as u64 + 1)).expect("small");
        match random.below(6) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.next_u64() as u8),
            2 => {
                for byte in bytes.iter_mut().skip(at).take(4) {
                    *byte = 0xff;
                }
            }
            3 => {
                for (byte, huge) in bytes.iter_mut().skip(at).zip([0x7f, 0xff, 0xff, 0xff]) {
                    *byte = huge;
                }
            }
            4 if at < bytes.len() => bytes[at] ^= 1 << random.below(8),
            _ if at < bytes.len() => bytes[at] = random.next_u64() as u8,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
