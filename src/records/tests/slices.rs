//! A slice of work is short, and its memory small, whatever the codec, the level and the records.

use base::Offset;

use super::against_kafka::RULES;
use crate::*;

const SLICE: usize = 500_000;

fn batch_of(compression: Compression, count: usize, record: &NewRecord<'_>) -> Batch {
    let mut builder = BatchBuilder::new(Offset(0), compression);
    (0..count).for_each(|_| builder.append(record));
    builder.build()
}

fn text(bytes: usize) -> Batch {
    let text = String::from_iter((0..bytes / 4).map(|it| format!("{:03} ", it * it % 977)));
    batch_of(
        Compression::None,
        1,
        &NewRecord { value: Some(text.as_bytes()), ..Default::default() },
    )
}

#[test]
fn a_higher_level_compresses_fewer_bytes_in_a_slice() {
    let (batch, idle) = (text(150_000), &mut IdleCodecs::default());
    for (compression, pauses_min) in [
        (Compression::Zstd { level: 3 }, 1),
        (Compression::Zstd { level: 12 }, 4),
        (Compression::Zstd { level: 19 }, 18),
        (Compression::Zstd { level: 22 }, 18),
        (Compression::Gzip { level: 6 }, 4),
        (Compression::Gzip { level: 9 }, 40),
    ] {
        let mut rebuild = Rebuild::new(&batch, compression, usize::MAX, idle).unwrap();
        let mut pauses = 0;
        while !rebuild.advance(SLICE).unwrap() {
            pauses += 1;
            assert!(rebuild.take_work() < 4_000_000, "{compression:?}");
            assert!(rebuild.large_window_bytes() < 7 << 20, "{compression:?}");
        }
        assert!(pauses >= pauses_min, "{compression:?}: {pauses}");
        let rebuilt = rebuild.finish(idle).unwrap();
        assert_eq!(crate::rebuild(&rebuilt, Compression::None, usize::MAX), Ok(batch.clone()));
        assert_eq!(crate::rebuild(&batch, compression, usize::MAX), Ok(rebuilt), "a new encoder");
    }
}

#[test]
fn creating_a_large_encoder_takes_a_slice_of_its_own() {
    let (batch, idle) = (text(20_000), &mut IdleCodecs::default());
    let pauses = [(); 2].map(|()| {
        let mut rebuild =
            Rebuild::new(&batch, Compression::Zstd { level: 19 }, usize::MAX, idle).unwrap();
        let pauses = (0..10).take_while(|_| !rebuild.advance(SLICE).unwrap()).count();
        rebuild.finish(idle).unwrap();
        pauses
    });
    assert_eq!(pauses, [3, 2], "the second time, the encoder is reused");
}

#[test]
fn the_lowest_gzip_level_is_nearly_as_compact_as_the_default() {
    let size = |level| {
        crate::rebuild(&text(150_000), Compression::Gzip { level }, usize::MAX).unwrap().size()
    };
    assert!(size(1) < size(6) * 5 / 4, "{} and {}", size(1), size(6));
}

#[test]
fn a_small_batch_gets_a_small_encoder_which_is_kept() {
    let (compression, idle) = (Compression::Zstd { level: 22 }, &mut IdleCodecs::default());
    for _ in 0..2 {
        let mut rebuild = Rebuild::new(&text(200), compression, usize::MAX, idle).unwrap();
        assert!(idle.zstd_encoder.is_none() && rebuild.advance(SLICE).unwrap());
        rebuild.finish(idle).unwrap();
        assert!(idle.zstd_encoder.as_ref().is_some_and(|it| it.sizeof() < 300_000));
    }
}

#[test]
fn tiny_records_and_headers_cost_more_than_their_bytes() {
    let headers = &vec![RecordHeader { key: b"", value: None }; 100_000];
    for (count, headers) in [(100_000, &[][..]), (1, headers)] {
        let record = NewRecord { timestamp: RULES.now_ms, headers, ..NewRecord::default() };
        let mut check = batch_of(Compression::Lz4, count, &record)
            .check_compressed(&RULES, &mut IdleCodecs::default())
            .unwrap();
        let checked = check.advance(usize::MAX).unwrap().unwrap();
        assert!(check.take_work() as u64 >= checked.plain_bytes + 1_000_000);
    }
}
