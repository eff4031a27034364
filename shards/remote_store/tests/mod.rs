//! Segments and stores for the tests, and the behaviour that every backend must have.

mod directory;
mod http;
mod s3;
mod settings;
mod workers;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, Random, Uuid};
use bytes::Bytes;
use io_api::RemoteErrorKind::{self, Busy, Corrupt, Denied, NotFound, Unavailable};
use io_api::{Part, RemoteIndex, RemoteResult, RemoteSegment, SegmentDescription, SegmentUpload};
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use remote_format::names::{self, INDEXES, LOG, MANIFEST};

use crate::{Inspection, Store, StoreSettings};

const MIB: usize = 1 << 20;
const BACKEND: &str = "storage.backend.class=io.aiven.kafka.tieredstorage.storage";

/// `settings` are `KEY=VALUE` words. The last value of a key applies.
fn open(settings: &str) -> Result<Store, String> {
    let pairs = settings.split_whitespace().map(|it| it.split_once('=').unwrap());
    Store::open(&StoreSettings::parse(pairs)?)
}

/// The settings that encrypt with one of two RSA keys, under the name `id`.
fn encryption(directory: &Path, id: &str, number: usize) -> String {
    static KEYS: LazyLock<[PKey<Private>; 2]> =
        LazyLock::new(|| [(); 2].map(|()| PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap()));
    let (key, file) = (&KEYS[number], format!("{}/{number}", directory.display()));
    fs::write(format!("{file}.public"), key.public_key_to_pem().unwrap()).unwrap();
    fs::write(format!("{file}.private"), key.private_key_to_pem_pkcs8().unwrap()).unwrap();
    format!(
        "encryption.enabled=true encryption.key.pair.id={id} encryption.key.pairs={id} \
         encryption.key.pairs.{id}.public.key.file={file}.public \
         encryption.key.pairs.{id}.private.key.file={file}.private"
    )
}

fn segment(number: u8) -> RemoteSegment {
    RemoteSegment {
        topic: "a-topic".into(),
        topic_id: Uuid([0xfb; 16]),
        partition: PartitionIndex(3),
        start_offset: Offset(number.into()),
        id: Uuid([number; 16]),
        custom_metadata: None,
    }
}

fn object(root: &Path, suffix: &str) -> PathBuf {
    root.join(names::stem(&segment(1)) + suffix)
}

/// Bytes whose period divides no size of a chunk or a part.
fn log(size: usize) -> Bytes {
    let mut period = vec![0; 10_007];
    Random::new(1).fill(&mut period);
    Bytes::from(period.repeat(size / period.len() + 1)).slice(..size)
}

fn upload(log: &Bytes) -> SegmentUpload {
    let part = |text: &'static str| Part::Bytes(text.into());
    SegmentUpload {
        check: None,
        description: SegmentDescription {
            end_offset: Offset(99),
            max_timestamp_ms: 5,
            broker_id: NodeId(1),
            event_timestamp_ms: 6,
            leader_epochs: vec![(LeaderEpoch(2), Offset(1))],
        },
        log: Part::Bytes(log.clone()),
        offset_index: part(""),
        time_index: part("times"),
        producer_snapshot: part("producers"),
        leader_epochs: part("epochs"),
        transaction_index: (log.len() % 2 == 1).then(|| part("aborts")),
    }
}

/// Returns the message.
#[track_caller]
fn fails<T>(result: RemoteResult<T>, kind: RemoteErrorKind, text: &str) -> String {
    let error = result.map(drop).unwrap_err();
    assert!(error.kind == kind && error.message.contains(text), "{error:?}");
    error.message
}

/// Copies, lists, reads and deletes a segment in an empty store.
fn check_life_cycle(store: &Store, size: usize) {
    let (segment, log) = (segment(1), log(size));
    let upload = upload(&log);
    assert_eq!(store.inspect(), Ok(Inspection::Listed));
    assert_eq!(store.upload(&segment, &upload), Ok(None));
    assert_eq!(store.inspect(), Ok(Inspection::SegmentRead));
    assert_eq!(store.topics().unwrap(), [("a-topic".to_owned(), segment.topic_id)]);
    assert_eq!(store.segments("a-topic", segment.topic_id), Ok(vec![segment.clone()]));
    let stored = store.describe(&segment).unwrap();
    assert_eq!((stored.size, stored.description), (size as u64, Some(upload.description)));
    let chunk = stored.chunk_size as usize;
    for (start, length) in [(0, size + 9), (chunk, chunk), (chunk - 1, 2), (size, 1), (1, 0)] {
        let read = store.read(&segment, start as u64, length as u32).unwrap();
        assert!(read == log[start.min(size)..size.min(start + length)], "{start}+{length}/{size}");
    }
    for (index, expected) in [
        (RemoteIndex::Offset, ""),
        (RemoteIndex::Time, "times"),
        (RemoteIndex::ProducerSnapshot, "producers"),
        (RemoteIndex::LeaderEpoch, "epochs"),
        (RemoteIndex::Transaction, if size % 2 == 1 { "aborts" } else { "" }),
    ] {
        assert_eq!(store.read_index(&segment, index).unwrap(), expected);
    }
    assert_eq!([store.delete(&segment), store.delete(&segment)], [Ok(()), Ok(())]);
    fails(store.describe(&segment), NotFound, MANIFEST);
}

/// Segment 1 has half its log and no indexes, and segment 2 a broken manifest.
fn write_damaged(root: &Path) {
    let store = open(&format!("storage.root={}", root.display())).unwrap();
    store.upload(&segment(1), &upload(&log(1000))).unwrap();
    fs::write(object(root, LOG), log(500)).unwrap();
    fs::remove_file(object(root, INDEXES)).unwrap();
    fs::write(root.join(names::stem(&segment(2)) + MANIFEST), "{").unwrap();
}

fn check_damaged(store: &Store) {
    fails(store.read(&segment(1), 0, 501), Corrupt, ".log: shorter than its manifest");
    fails(store.read(&segment(1), 600, 1), Corrupt, ".log: shorter than its manifest");
    fails(store.read_index(&segment(1), RemoteIndex::Time), NotFound, INDEXES);
    fails(store.read(&segment(2), 0, 1), Corrupt, "invalid JSON");
}
