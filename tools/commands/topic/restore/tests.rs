use std::fs;
use std::ops::Range;

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Uuid};
use bytes::Bytes;
use clap::{Args, FromArgMatches};
use client::Result;
use commitlog::ProducerState;
use io_api::{Part, RemoteIndex, RemoteSegment, SegmentDescription, SegmentUpload};
use records::{BatchBuilder, Batches, Compression, EndTransaction, NewRecord};
use remote_store::{Store, StoreSettings};
use tempfile::TempDir;

use super::Restore;
use super::copy::SegmentCopy;
use super::source::Source;

/// Epochs with their start offsets.
type History = &'static [(i32, i64)];
type Segments = &'static [(Range<i64>, History)];

const ONE: History = &[(3, 0)];
/// A leader of epoch 5 has discarded the records from offset 6 on.
const UNCLEAN: History = &[(3, 0), (5, 6)];
const NEW_ID: Uuid = Uuid([9; 16]);

struct Bucket {
    store: Store,
    directory: TempDir,
    topic_id: Uuid,
    uploads: u8,
    producers: Vec<ProducerState>,
}

impl Bucket {
    fn with(segments: &[(Range<i64>, History)]) -> Self {
        let directory = TempDir::new().unwrap();
        let class = "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
        let settings = StoreSettings::parse([
            ("storage.backend.class", class),
            ("storage.root", directory.path().to_str().unwrap()),
            ("chunk.size", "100"),
        ]);
        let (store, topic_id) = (Store::open(&settings.unwrap()).unwrap(), Uuid([1; 16]));
        let mut bucket = Self { store, directory, topic_id, uploads: 0, producers: Vec::new() };
        segments.iter().for_each(|(offsets, history)| bucket.upload(offsets.clone(), history));
        bucket
    }

    /// Each offset is a batch, whose timestamp is 100 times its epoch plus its offset.
    fn upload(&mut self, offsets: Range<i64>, history: History) {
        let (mut log, mut offset_index, mut time_index) = (Vec::new(), Vec::new(), Vec::new());
        let (mut leader_epochs, mut timestamp) = (Vec::new(), 0);
        for (relative, offset) in (0_u32..).zip(offsets.clone()) {
            let epoch = history.iter().rfind(|it| it.1 <= offset).unwrap_or(&history[0]).0;
            timestamp = i64::from(epoch) * 100 + offset;
            leader_epochs.push((LeaderEpoch(epoch), Offset(offset)));
            offset_index.extend([relative, log.len() as u32].map(u32::to_be_bytes).concat());
            time_index.extend([&timestamp.to_be_bytes()[..], &relative.to_be_bytes()].concat());
            let mut batch = BatchBuilder::new(Offset(offset), Compression::None);
            batch.append(&NewRecord { timestamp, ..NewRecord::default() });
            log.extend_from_slice(batch.leader_epoch(LeaderEpoch(epoch)).build().bytes());
        }
        leader_epochs.dedup_by_key(|it| it.0);
        self.uploads += 1;
        let history = Vec::from_iter(history.iter().map(|it| (LeaderEpoch(it.0), Offset(it.1))));
        let upload = SegmentUpload {
            check: None,
            description: SegmentDescription {
                end_offset: Offset(offsets.end - 1),
                max_timestamp_ms: timestamp,
                broker_id: NodeId(1),
                event_timestamp_ms: self.uploads.into(),
                leader_epochs,
            },
            log: Part::Bytes(log.into()),
            offset_index: Part::Bytes(offset_index.into()),
            time_index: Part::Bytes(time_index.into()),
            producer_snapshot: Part::Bytes(commitlog::format_snapshot(self.producers.clone())),
            leader_epochs: Part::Bytes(commitlog::format_epochs(&history).into()),
            transaction_index: None,
        };
        let segment = RemoteSegment {
            topic: "t".into(),
            topic_id: self.topic_id,
            partition: PartitionIndex(0),
            start_offset: Offset(offsets.start),
            id: Uuid([self.uploads; 16]),
            custom_metadata: None,
        };
        self.store.upload(&segment, &upload).unwrap();
    }

    fn find(&self, arguments: &str) -> Result<Source> {
        let line = format!("restore --server-config unused {arguments}");
        let command = Restore::augment_args(clap::Command::new("restore"));
        let options = Restore::from_arg_matches(&command.get_matches_from(line.split(' ')));
        Source::find(&self.store, &options.unwrap(), Some(NEW_ID))
    }

    /// The log start, then each piece as its upload's number and its offsets; or the error.
    fn plan(&self, arguments: &str) -> String {
        let text = |source: Source| {
            let pieces = source.partitions[&0].pieces.iter().map(|it| {
                format!(" #{}:{}..{}", it.segment.id.0[0], it.segment.start_offset, it.end())
            });
            format!("{}{}", source.partitions[&0].start, String::from_iter(pieces))
        };
        self.find(arguments).map_or_else(|error| error.to_string(), text)
    }

    fn restore(&self) -> Result<Vec<RemoteSegment>> {
        let source = self.find("t --history latest")?;
        let copies = SegmentCopy::plan(&source, "t", NEW_ID).into_iter();
        copies.map(|it| it.run(&self.store, &self.store).map(|_| it.segment)).collect()
    }

    fn batches(&self, segment: &RemoteSegment) -> impl Iterator<Item = records::Batch> + use<> {
        Batches::new(self.store.read(segment, 0, 1 << 20).unwrap()).map(|it| it.unwrap())
    }

    fn index(&self, segment: &RemoteSegment, index: RemoteIndex) -> Bytes {
        self.store.read_index(segment, index).unwrap()
    }
}

#[test]
fn the_chain_follows_the_latest_history() {
    const CASES: &[(&str, Segments, &str)] = &[
        ("consecutive", &[(0..4, ONE), (4..8, ONE)], "0 #1:0..4 #2:4..8"),
        ("repeated", &[(0..4, ONE), (0..4, ONE)], "0 #2:0..4"),
        ("overlapping", &[(0..4, ONE), (4..6, ONE), (3..8, ONE)], "0 #1:0..4 #3:3..8"),
        ("contained", &[(0..8, ONE), (2..4, ONE)], "0 #1:0..8"),
        ("deposed leader", &[(0..4, ONE), (4..8, UNCLEAN), (4..20, ONE)], "0 #1:0..4 #2:4..8"),
        ("discarded end", &[(0..9, ONE), (9..12, ONE), (5..8, UNCLEAN)], "0 #1:0..6 #3:5..8"),
        ("foreign epoch", &[(0..9, &[(3, 0), (4, 5)]), (5..8, UNCLEAN)], "0 #1:0..5 #2:5..8"),
        ("expired", &[(4..8, ONE)], "4 #1:4..8"),
        ("trimmed", &[(0..2, ONE), (4..8, ONE), (8..9, &[(3, 5)])], "5 #2:4..8 #3:8..9"),
    ];
    for (name, segments, expected) in CASES {
        assert_eq!(Bucket::with(segments).plan("t --history latest"), *expected, "{name}");
        let has_several = ["deposed leader", "discarded end", "foreign epoch"].contains(name);
        let plan = Bucket::with(segments).plan("t");
        assert_eq!(plan != *expected, has_several, "{name}: {plan}");
    }
}

#[test]
fn several_histories_need_a_choice() {
    // The replicas lost their disks twice.
    let bucket = Bucket::with(&[(0..4, ONE), (4..8, ONE), (0..5, &[(4, 0)]), (0..2, &[(6, 0)])]);
    let [first, second, third] = [1, 2, 3].map(|number| Uuid([number; 16]));
    for (arguments, expected) in [
        ("t".to_owned(), "the bucket has several histories of 1 partition"),
        ("t --history latest".to_owned(), "0 #4:0..2"),
        ("t --history oldest".to_owned(), "0 #1:0..4 #2:4..8"),
        (format!("t --history {second}"), "0 #1:0..4 #2:4..8"),
        (format!("t --history latest --history {third}"), "0 #3:0..5"),
        (format!("t --history {first}"), "the topic has no history"),
        (format!("t --history {second} --history {third}"), "--history selects two"),
        ("t --history latest --history oldest".to_owned(), "--history selects two"),
    ] {
        let plan = bucket.plan(&arguments);
        assert!(plan.starts_with(expected), "{arguments}: {plan}");
    }
}

#[test]
fn gaps_and_namesakes_need_a_decision() {
    let mut bucket = Bucket::with(&[(0..4, ONE), (5..8, ONE)]);
    let check = |bucket: &Bucket, arguments: &str, expected: &str| {
        let plan = bucket.plan(arguments);
        assert!(plan.contains(expected), "{arguments}: {plan}");
    };
    let second = Uuid([2; 16]);
    check(&bucket, "t", "partition 0 lacks offsets 4 to 4");
    check(&bucket, "t --after-gaps", "5 #2:5..8");
    check(&bucket, &format!("t --exclude-segment {second}"), "0 #1:0..4");
    check(&bucket, &format!("t --exclude-segment {NEW_ID}"), "has no segment");
    check(&bucket, "u", "no segment of topic \"u\"; it lists 1 topic: t (");
    bucket.topic_id = second;
    bucket.upload(0..2, ONE);
    check(&bucket, "t", &format!("{second} (1 segment, uploaded around 1970"));
    check(&bucket, &format!("t --topic-id {second}"), "0 #3:0..2");
}

#[test]
fn copies_have_epoch_zero_and_nothing_of_a_discarded_end() {
    let bucket = Bucket::with(&[(2..9, ONE), (6..8, UNCLEAN)]);
    let copies = bucket.restore().unwrap();
    let headers = copies.iter().flat_map(|it| bucket.batches(it)).map(|it| *it.header());
    let found = Vec::from_iter(headers.map(|it| (it.leader_epoch.0, it.max_timestamp)));
    assert_eq!(found, [302, 303, 304, 305, 506, 507].map(|timestamp| (0, timestamp)));
    let sizes =
        [RemoteIndex::Offset, RemoteIndex::Time].map(|it| bucket.index(&copies[0], it).len());
    assert_eq!(sizes, [4 * 8, 4 * 12]);
    let description = bucket.store.describe(&copies[0]).unwrap().description.unwrap();
    assert_eq!((description.end_offset, description.max_timestamp_ms), (Offset(5), 305));
    assert_eq!(bucket.index(&copies[1], RemoteIndex::LeaderEpoch), "0\n1\n0 2\n");
    assert_eq!(bucket.restore().unwrap(), copies);
}

#[test]
fn open_transactions_are_aborted_and_producers_forgotten() {
    let mut bucket = Bucket::with(&[]);
    let producer = |(id, first): (i64, Option<i64>)| ProducerState {
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(1),
        last_sequence: 0,
        last_offset: Offset(3),
        offset_delta: 0,
        last_timestamp: 0,
        coordinator_epoch: -1,
        transaction_start: first.map(Offset),
    };
    bucket.producers = [(7, Some(3)), (8, None), (9, Some(1))].map(producer).into();
    bucket.upload(0..4, ONE);
    let copies = bucket.restore().unwrap();
    let markers = bucket.batches(&copies[1]).map(|it| {
        let marker = EndTransaction::read(it.header(), it.record_bytes()).unwrap();
        (it.header().base_offset.0, it.header().producer_id.0, marker.is_commit)
    });
    assert_eq!(Vec::from_iter(markers), [(4, 9, false), (5, 7, false)]);
    let index = bucket.index(&copies[1], RemoteIndex::Transaction);
    let aborted = commitlog::parse_aborted(&index, Offset(4)).unwrap().into_iter();
    let aborted = aborted.map(|it| [it.first_offset.0, it.last_offset.0, it.last_stable_offset.0]);
    assert_eq!(Vec::from_iter(aborted), [[1, 4, 3], [3, 5, 6]]);
    for copy in &copies {
        let snapshot = bucket.index(copy, RemoteIndex::ProducerSnapshot);
        assert!(commitlog::parse_snapshot(&snapshot).unwrap().is_empty());
    }
}

#[test]
fn every_damaged_byte_and_every_truncation_is_noticed() {
    let bucket = Bucket::with(&[(0..2, ONE)]);
    let (id, source) = (bucket.topic_id, bucket.find("t").unwrap());
    let file = bucket.directory.path().join(format!("t-{id}/0/{:020}-{id}.log", 0));
    let original = fs::read(&file).unwrap();
    let is_readable = |content: &[u8]| {
        fs::write(&file, content).unwrap();
        let mut batches = super::batches::Batches::new(&bucket.store, source.partitions[&0].last());
        std::io::copy(&mut batches, &mut std::io::sink()).is_ok()
    };
    for position in 0..original.len() {
        let is_epoch = (12..16).contains(&(position % (original.len() / 2)));
        for bit in [1, 2, 0x80] {
            let mut damaged = original.clone();
            damaged[position] ^= bit;
            assert_eq!(is_readable(&damaged), is_epoch, "byte {position}, bit {bit}");
        }
        assert!(!is_readable(&original[..position]), "{position} bytes");
    }
    let error = bucket.restore().unwrap_err().to_string();
    assert!(error.contains(&format!("--exclude-segment {id}")), "{error}");
    assert_eq!(bucket.store.segments("t", NEW_ID).unwrap(), []);
}
