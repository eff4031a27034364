//! Compares the encoding and validation of record batches with Apache Kafka's classes.
#![allow(clippy::disallowed_methods, reason = "the test exchanges files with a Java program")]

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use base::{LeaderEpoch, Offset, Random};
use bytes::Bytes;
use records::{
    Batch, BatchBuilder, BatchError, Codec, IdleCodecs, MaxTimestamp, NewRecord, ProduceRules,
    RecordFault, RecordHeader, Stamp, TimestampType, code, single_batch,
};

const MUTATED_BATCHES: usize = 1_000;

fn java(arguments: &[&str], files: &[PathBuf]) -> String {
    let source = harness::workspace_root().join("tests/crossproof/RecordBatches.java");
    let classes = harness::kafka::compile_java(&source).unwrap_or_else(|error| panic!("{error}"));
    let mut java = harness::kafka::java(&["-Xmx512M"], Some(&classes), "RecordBatches")
        .unwrap_or_else(|error| panic!("{error}"));
    let output = java.args(arguments).args(files).output().expect("starting java");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).expect("ASCII output")
}

#[test]
fn kafka_still_writes_the_fixtures() {
    let dir = tempfile::tempdir().unwrap();
    java(&["write", dir.path().to_str().unwrap()], &[]);
    let fixtures = harness::workspace_root().join("src/records/fixtures");
    let mut compared = 0;
    for entry in fs::read_dir(dir.path()).unwrap() {
        let path = entry.unwrap().path();
        let fixture = fixtures.join(path.file_name().unwrap());
        assert!(fs::read(&path).unwrap() == fs::read(&fixture).unwrap(), "{}", fixture.display());
        compared += 1;
    }
    assert_eq!(compared, 17);
}

#[test]
fn kafka_decodes_built_batches_of_every_codec() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Vec::new();
    let mut expected = String::new();
    for codec in (0..=4).filter_map(Codec::from_id) {
        let batch = large_batch(codec);
        let mut records = batch.records(1 << 20).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            let (offset, timestamp) = (record.offset, record.timestamp);
            let (key, value) = (hex(record.key), hex(record.value));
            expected.push_str(&format!("record {offset} {timestamp} {key} {value}"));
            for header in record.headers {
                let name = String::from_utf8_lossy(header.key);
                expected.push_str(&format!(" {name}={}", hex(header.value)));
            }
            expected.push('\n');
        }
        files.push(dir.path().join(codec.name()));
        fs::write(files.last().unwrap(), batch.bytes()).unwrap();
    }
    let read = java(&["read"], &files);
    let read: Vec<&str> = read.lines().filter(|line| line.starts_with("record")).collect();
    assert_eq!(read.len(), 5 * 60);
    assert!(read == expected.lines().collect::<Vec<_>>(), "Kafka reads other records");
}

/// Sixty records that span several compression blocks. Half of each value is random.
fn large_batch(codec: Codec) -> Batch {
    let mut random = Random::new(21);
    let mut builder = BatchBuilder::new(Offset(70), codec.into());
    for n in 0..60 {
        let mut value = vec![b'v'; random.below(9_000) as usize];
        let half = value.len() / 2;
        random.fill(&mut value[..half]);
        let header = RecordHeader { key: b"name", value: (n % 3 != 0).then_some(b"content") };
        builder.append(&NewRecord {
            timestamp: 1_000 + random.below(100) as i64,
            key: (n % 2 == 0).then_some(b"key"),
            value: (n % 5 != 0).then_some(&value),
            headers: &[header; 3][..n % 4],
        });
    }
    builder.build()
}

#[test]
fn mutated_batches_get_kafkas_error_codes() {
    let dir = tempfile::tempdir().unwrap();
    let mut random = Random::new(22);
    let mut batches = Vec::new();
    let mut files = Vec::new();
    for n in 0..MUTATED_BATCHES {
        let bytes = Bytes::from(fuzz::mutated_batch(&mut random));
        files.push(dir.path().join(n.to_string()));
        fs::write(files.last().unwrap(), &bytes).unwrap();
        batches.push(bytes);
    }
    let verdicts = java(&["judge"], &files);
    let mut lines = verdicts.lines().peekable();
    let (mut accepted, mut rejected, mut mismatches) = (0, 0, Vec::new());
    for (n, bytes) in batches.into_iter().enumerate() {
        let line = lines.next().expect("a verdict for each batch");
        let header = lines.next_if(|line| line.starts_with("  ")).map(str::trim);
        let kafka = line.strip_prefix(&format!("{n} ")).expect("verdicts in order");
        let ours = validate(&bytes);
        if ours.is_ok() {
            accepted += 1
        } else {
            rejected += 1
        }
        if !agree(kafka, header, &ours) {
            mismatches.push(format!("{n}: Kafka {kafka} {header:?}, here {ours:?}"));
        }
    }
    assert!(
        mismatches.is_empty(),
        "{} differences:\n{}",
        mismatches.len(),
        mismatches[..mismatches.len().min(20)].join("\n")
    );
    assert!(accepted > 50 && rejected > 200, "{accepted} accepted, {rejected} rejected");
}

/// A batch that passed validation. `header` is the stamped header in hex.
struct Accepted {
    offsets_contiguous: bool,
    header: String,
}

impl std::fmt::Debug for Accepted {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "contiguous: {} {}", self.offsets_contiguous, self.header)
    }
}

fn validate(bytes: &Bytes) -> Result<Accepted, (bool, BatchError)> {
    let batch = single_batch(bytes).map_err(|error| (false, error))?;
    let compressed = batch.header().is_compressed();
    check(&batch).map_err(|error| (compressed, error))
}

fn check(batch: &Batch) -> Result<Accepted, BatchError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
    let rules = ProduceRules {
        batch_bytes_max: usize::MAX,
        decompressed_record_bytes_max: 1 << 20,
        key_required: false,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: 3_600_000,
        now_ms: now.as_millis() as i64,
    };
    batch.check_produced(&rules)?;
    let checked = if batch.header().is_compressed() {
        let mut check = batch.check_compressed(&rules, &mut IdleCodecs::default())?;
        check.advance(usize::MAX)?.expect("the budget is unlimited")
    } else {
        batch.check_uncompressed(&rules)?
    };
    let header = batch.stamp(&Stamp {
        base_offset: Offset(500),
        leader_epoch: LeaderEpoch(3),
        max_timestamp: MaxTimestamp::CreateTime(checked.max_timestamp),
    });
    let offsets_contiguous = checked.offsets_contiguous;
    Ok(Accepted { offsets_contiguous, header: hex(Some(&header))[1..].to_owned() })
}

fn agree(kafka: &str, header: Option<&str>, ours: &Result<Accepted, (bool, BatchError)>) -> bool {
    let name = kafka.split(' ').next().unwrap_or_default();
    match ours {
        // Kafka keeps wrong offsets, or fails in rebuilding the batch.
        Ok(accepted) if !accepted.offsets_contiguous => {
            name == "OK" || name == "UNKNOWN_SERVER_ERROR"
        }
        Ok(accepted) => name == "OK" && header == Some(&accepted.header),
        // Kafka does not compare a compressed record's size with its fields.
        Err((true, BatchError::Record { fault, .. })) if name == "OK" => {
            matches!(fault, RecordFault::SizeMismatch(_) | RecordFault::HeaderCount(_))
        }
        // The decompressor determines which error of a corrupt stream is found first.
        Err((
            true,
            BatchError::Record { .. } | BatchError::Compression(_) | BatchError::BytesAfterRecords,
        )) => name != "OK",
        // Kafka validates the base offset even of a batch that is shorter than a header.
        Err((_, BatchError::LengthTooSmall { .. })) => name != "OK",
        Err((_, error)) => name == code_name(error.code()),
    }
}

fn code_name(number: i16) -> &'static str {
    match number {
        code::UNKNOWN_SERVER_ERROR => "UNKNOWN_SERVER_ERROR",
        code::CORRUPT_MESSAGE => "CORRUPT_MESSAGE",
        code::INVALID_TIMESTAMP => "INVALID_TIMESTAMP",
        code::INVALID_RECORD => "INVALID_RECORD",
        _ => "another error",
    }
}

fn hex(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    format!("x{}", base::hex(bytes))
}
