//! Reused decoders behave like new ones, and every way of validating a batch gives the same result.

use std::io::Write;

use base::Offset;
use proptest::prelude::*;
use proptest::sample::Index;

use super::against_kafka::{RULES, batch, header_of_one, record_of_zeros, with_records};
use super::checks::{check, check_at_once};
use crate::codec::{Compressor, Window};
use crate::idle::KEPT_BYTES_MAX;
use crate::*;

fn compress(codec: Codec, plain: &[u8]) -> Vec<u8> {
    let mut compressor = Compressor::new(codec.into(), Vec::new());
    compressor.write(plain);
    compressor.finish()
}

/// A frame as the Java producer writes it.
fn zstd_without_size(plain: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL_DEFAULT).unwrap();
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Mostly nothing; otherwise a changed byte, or a truncation.
fn damage() -> impl Strategy<Value = Option<(Index, Option<u8>)>> {
    prop::option::weighted(0.3, any::<(Index, Option<u8>)>())
}

fn damaged(mut bytes: Vec<u8>, damage: Option<(Index, Option<u8>)>) -> Vec<u8> {
    match damage {
        Some((at, Some(byte))) => *at.get_mut(&mut bytes) = byte,
        Some((at, None)) => bytes.truncate(at.index(bytes.len()) + 1),
        None => {}
    }
    bytes
}

prop_compose! {
    fn any_batch()(
        codec in (0..=4_u8).prop_map(|id| Codec::from_id(id).unwrap()),
        values in prop::collection::vec(
            (any::<[u8; 3]>(), prop_oneof![5 => 0..30_usize, 1 => 0..30_000_usize]), 1..6),
        (is_split, declares_size) in (prop::bool::weighted(0.2), any::<bool>()),
        (in_records, in_stream) in (damage(), damage()),
    ) -> Batch {
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        for (word, count) in values {
            builder.append(&NewRecord {
                timestamp: count as i64,
                key: word.get(count % 5..),
                value: Some(&word.repeat(count)),
                headers: &[RecordHeader { key: &word, value: None }][..count % 2],
            });
        }
        let built = builder.build();
        let plain = damaged(built.record_bytes().to_vec(), in_records);
        let parts = plain.chunks(plain.len().div_ceil(if is_split { 2 } else { 1 }));
        let frames = parts.map(|part| match codec {
            Codec::Zstd if declares_size => zstd::bulk::compress(part, 3).unwrap(),
            Codec::Zstd => zstd_without_size(part),
            _ => compress(codec, part),
        });
        let mut header = *built.header();
        header.set_codec(codec);
        batch(&with_records(header, &damaged(Vec::from_iter(frames).concat(), in_stream)))
    }
}

fn decompress(codec: Codec, stream: &[u8], idle: &mut IdleCodecs) -> Result<Vec<u8>, String> {
    let mut window = Window::reusing(codec, stream.to_vec().into(), idle).unwrap();
    let plain = window.peek(usize::MAX).map(<[u8]>::to_vec).map_err(|error| error.to_string());
    window.recycle(idle);
    plain
}

proptest! {
    #[test]
    fn reused_decoders_behave_like_new_ones(
        steps in prop::collection::vec((any_batch(), 0..3, 0..100_usize), 1..12),
    ) {
        let idle = &mut IdleCodecs::default();
        for (batch, action, budget) in steps {
            let new = &mut IdleCodecs::default();
            match action {
                0 if batch.header().is_compressed() => {
                    let mut abandoned = batch.check_compressed(&RULES, idle).unwrap();
                    let _ = abandoned.advance(budget);
                    abandoned.recycle(idle);
                }
                0 | 1 => {
                    let check = |decoders| check(&batch, &RULES, usize::MAX, decoders);
                    prop_assert_eq!(check(idle), check(new));
                }
                _ => {
                    let (codec, bytes) = (batch.header().codec().unwrap(), batch.record_bytes());
                    prop_assert!(decompress(codec, &bytes, idle) == decompress(codec, &bytes, new));
                }
            }
            prop_assert!(batch.bytes().is_unique(), "an idle decoder references the batch");
        }
    }

    #[test]
    fn whole_records_and_single_fields_give_the_same_result(
        batch in any_batch(),
        decompressed_record_bytes_max in prop_oneof![0..120_usize, Just(usize::MAX)],
        key_required: bool,
    ) {
        let rules = ProduceRules { decompressed_record_bytes_max, key_required, ..RULES };
        let whole = check_at_once(&batch, &rules);
        prop_assert_eq!(whole, check(&batch, &rules, 1, &mut IdleCodecs::default()));
    }
}

#[test]
fn consecutive_members_and_frames_are_one_stream() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Zstd] {
        let mut stream = ["one", "", "two"].map(|it| compress(codec, it.as_bytes())).concat();
        let idle = &mut IdleCodecs::default();
        assert_eq!(decompress(codec, &stream, idle).unwrap(), b"onetwo", "{codec}");
        stream.push(0);
        assert!(decompress(codec, &stream, idle).is_err(), "{codec}");
    }
}

fn zstd_with_window(plain: &[u8], window_log: u8) -> Vec<u8> {
    let mut frame = zstd_without_size(plain);
    frame[5] = (window_log - 10) << 3;
    frame
}

#[test]
fn an_earlier_window_does_not_admit_a_match_beyond_the_declared_one() {
    let text = Vec::from_iter((0..1000_u32).flat_map(|n| crc_of(&n.to_be_bytes()).to_be_bytes()));
    let plain = [&text[..], &vec![0; 1 << 20], &text].concat();
    let (valid, invalid) = (zstd_with_window(&plain, 21), zstd_with_window(&plain, 17));
    let in_second_frame = [zstd_with_window(b"first", 17), valid.clone()].concat();
    for earlier in [valid, in_second_frame] {
        let idle = &mut IdleCodecs::default();
        assert!(decompress(Codec::Zstd, &earlier, idle).is_ok());
        assert!(decompress(Codec::Zstd, &invalid, idle).is_err());
    }
}

#[test]
fn only_small_decoders_are_kept() {
    for (window_log, is_kept) in [(22, true), (23, false)] {
        let idle = &mut IdleCodecs::default();
        decompress(Codec::Zstd, &zstd_with_window(b"text", window_log), idle).unwrap();
        assert_eq!(idle.zstd.is_some(), is_kept);
    }
    for (bytes, is_kept) in [(KEPT_BYTES_MAX, true), (KEPT_BYTES_MAX + 1, false)] {
        let idle = &mut IdleCodecs::default();
        decompress(Codec::Snappy, &snappy_block(&vec![0; bytes]), idle).unwrap();
        assert_eq!(idle.buffer.capacity() > 0, is_kept);
    }
}

#[test]
fn validation_and_rebuild_pause_within_a_large_block() {
    let (size, body) = record_of_zeros(500_000);
    let mut plain = Vec::new();
    base::varint::write_varint(size, &mut plain);
    plain.extend(body);
    let batch = batch(&with_records(header_of_one(Compression::Snappy), &snappy_block(&plain)));
    let mut check = batch.check_compressed(&RULES, &mut IdleCodecs::default()).unwrap();
    let idle = &mut IdleCodecs::default();
    let mut rebuild = Rebuild::new(&batch, Compression::Lz4, usize::MAX, idle).unwrap();
    assert_eq!((check.advance(1000), rebuild.advance(1000)), (Ok(None), Ok(false)));
    assert!(check.plain_bytes().max(rebuild.plain_bytes()) < 20_000);
}

fn snappy_block(plain: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(plain).unwrap()
}

#[test]
fn a_buffered_record_with_many_headers_is_checked_in_slices() {
    let mut builder = BatchBuilder::new(Offset(0), Codec::Snappy.into());
    let headers = &vec![RecordHeader { key: b"", value: None }; 10_000];
    builder.append(&NewRecord { timestamp: 0, key: None, value: None, headers });
    let batch = builder.build();
    let mut check = batch.check_compressed(&RULES, &mut IdleCodecs::default()).unwrap();
    let pauses = (0..).take_while(|_| check.advance(1_000).unwrap().is_none()).count();
    assert!(pauses >= 19, "20,000 bytes with {pauses} pauses");
}
