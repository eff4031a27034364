//! The formats against what the plugin writes, and their round trips.

use base::{LeaderEpoch, Offset, PartitionIndex, Uuid};
use io_api::{RemoteIndex, RemoteSegment};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::Value;

use super::*;

const STEM: &str = "plain-Y7Fqen_URHGg2benNuVbSQ/0/00000000000000000000-U4RAMF1dRdqnAuOg_pRwQQ";
/// As version 1.0.0 of the plugin wrote it.
const MANIFEST: &str = r#"{"version":"1",
    "chunkIndex":{"type":"fixed","originalChunkSize":262144,"originalFileSize":808239,
        "transformedChunkSize":262144,"finalTransformedChunkSize":21807},
    "segmentIndexes":{"offset":{"position":0,"size":128},"timestamp":{"position":128,"size":12},
        "producerSnapshot":{"position":140,"size":56},"leaderEpoch":{"position":196,"size":8},
        "transaction":null},
    "compression":false,
    "remoteLogSegmentMetadata":{
        "remoteLogSegmentId":{"topicIdPartition":{"topicId":"Y7Fqen_URHGg2benNuVbSQ",
            "topicPartition":{"topic":"plain","partition":0}},"id":"U4RAMF1dRdqnAuOg_pRwQQ"},
        "startOffset":0,"endOffset":799,"maxTimestampMs":1790001000000,"brokerId":1,
        "eventTimestampMs":1798289045573,"segmentLeaderEpochs":{"0":0},"txnIdxEmpty":true}}"#;

#[test]
fn a_manifest_of_the_plugin_is_read_and_written_alike() {
    let manifest = Manifest::decode(MANIFEST.as_bytes()).unwrap();
    assert_eq!(manifest.index(RemoteIndex::ProducerSnapshot), Some(140..196));
    assert_eq!(manifest.chunks.last_stored(), 786_432..808_239);
    let written = manifest.encode(&names::parse_stem(STEM).unwrap());
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
    assert_eq!(json(&written), json(MANIFEST.as_bytes()));
}

#[test]
fn a_malformed_or_contradictory_manifest_is_rejected() {
    for (from, to, part) in [
        ("true}}", "true}", "JSON"),
        (r#""1""#, r#""2""#, "version"),
        ("262144", "0", "chunkIndex"),
        ("808239", "808238", "chunkIndex"),
        ("808239", "4295775535", "chunkIndex"),
        ("fixed", "variable", "chunkIndex"),
        ("false", "true", "compression"),
        ("false", r#"false,"encryption":{"dataKey":"AA==","aad":""}"#, "encryption"),
        ("false", r#"false,"encryption":{"dataKey":"k:AA==","aad":""}"#, "chunkIndex"),
        (":56", ":-1", "segmentIndexes"),
        ("transaction", "transactiom", "segmentIndexes"),
    ] {
        assert_eq!(Manifest::decode(MANIFEST.replace(from, to).as_bytes()), Err(part), "{to}");
    }
}

#[test]
fn lists_of_sizes_and_custom_metadata_have_the_layout_of_the_plugin() {
    let index = ChunkIndex::fixed(2500, 1000, false).unwrap().compressed(&[300, 20, 7]).unwrap();
    let list = zstd::bulk::decompress(&index.encode_sizes(), 100).unwrap();
    assert_eq!(list, [0, 0, 0, 3, 0, 0, 0, 20, 2, 1, 24, 0, 0, 0, 0, 0, 7]);
    for sizes in [&[300, 20][..], &[300, 0, 7], &[300, 5000, 7]] {
        assert_eq!(index.compressed(sizes), None);
    }
    let custom = CustomMetadata { remote_size: Some(64), prefix: None, stem: Some("k".into()) };
    assert_eq!(custom.encode().unwrap(), [2, 0, 2, 0x80, 1, 2, 2, 2, b'k'][..]);
    assert_eq!(CustomMetadata::default().encode(), None);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn stems_round_trip(topic in "[a-z._-]{1,30}", ids: [[u8; 16]; 2], offset in 0..i64::MAX) {
        let segment = RemoteSegment {
            topic: topic.into(),
            topic_id: Uuid(ids[0]),
            partition: PartitionIndex(7),
            start_offset: Offset(offset),
            id: Uuid(ids[1]),
            custom_metadata: None,
        };
        prop_assert_eq!(names::parse_stem(&names::stem(&segment)), Some(segment));
    }

    #[test]
    fn custom_metadata_round_trips(remote_size: Option<i64>, texts: [Option<String>; 2]) {
        let [prefix, stem] = texts;
        let custom = CustomMetadata { remote_size, prefix, stem };
        prop_assert_eq!(CustomMetadata::decode(&custom.encode().unwrap_or_default()), Some(custom));
    }

    #[test]
    fn manifests_round_trip(sizes in prop::collection::vec(0..1_u32 << 26, 0..20), shift in 0..26) {
        let sizes: Vec<_> = sizes.iter().map(|size| 1 + (size >> shift)).collect();
        let fixed = ChunkIndex::fixed((sizes.len() as u32) << 26, 1 << 26, true).unwrap();
        let mut manifest = Manifest::decode(MANIFEST.as_bytes()).unwrap();
        manifest.encryption =
            Some(Encryption { key_pair_id: "k".into(), wrapped_key: vec![1], aad: vec![2] });
        manifest.description.as_mut().unwrap().leader_epochs =
            (0..shift).map(|it| (LeaderEpoch(it), Offset(it.into()))).collect();
        for chunks in [fixed.compressed(&sizes).unwrap(), fixed] {
            manifest.chunks = chunks;
            let written = manifest.encode(&names::parse_stem(STEM).unwrap());
            prop_assert_eq!(&Manifest::decode(&written).unwrap(), &manifest);
        }
    }

    #[test]
    fn a_damaged_list_of_sizes_is_rejected_or_complete(at in 0..17_usize, byte: u8) {
        let index = ChunkIndex::fixed(2500, 1000, false).unwrap().compressed(&[300, 9, 7]).unwrap();
        let mut list = zstd::bulk::decompress(&index.encode_sizes(), 100).unwrap();
        list[at] = byte;
        let read = index.with_encoded_sizes(&zstd::bulk::compress(&list, 0).unwrap());
        prop_assert!(read.is_none_or(|it| it.starting_at(0).count() == 3));
    }
}
