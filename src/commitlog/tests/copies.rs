//! Batches that a follower stores unchanged.

use super::*;
use crate::AppendBatch;
use crate::tail::TAIL_BYTES_MAX;

const FIRST_LOG: &str = "00000000000000000000.log";

/// Appends a batch with one record.
fn copy(bench: &mut Bench, value_bytes: usize) -> Batch {
    let batch = batch(bench.log.end_offset(), 1, value_bytes, 1_000);
    bench.log.append_copied(bench.now, &[AppendBatch::copied(&batch)]).expect("there is room");
    batch
}

/// Reads the last batch, and returns whether it came from memory.
fn is_cached(bench: &mut Bench, last: &Batch) -> bool {
    bench.run();
    let plan = bench.read(read_at(last.header().base_offset.0, 1)).expect("the log has it");
    assert_eq!(&bench.bytes_of(&plan), last.bytes());
    matches!(plan.parts[..], [Part::Bytes(_)])
}

#[test]
fn a_follower_writes_from_the_buffer_that_it_received() {
    for value_bytes in [10, 10_000] {
        let mut bench = Bench::create(LogConfig::default());
        let batch = copy(&mut bench, value_bytes);
        bench.log.flush_turn(bench.now, &mut bench.out);
        let written = bench.out.iter().flat_map(|effect| match effect {
            FileEffect::Write { file, parts, .. } if file.path().ends_with(FIRST_LOG) => &parts[..],
            _ => &[],
        });
        let buffers = Vec::from_iter(written.map(|part| part.as_ptr_range()));
        assert_eq!(buffers, [batch.bytes().as_ptr_range()]);
    }
}

#[test]
fn a_follower_caches_batches_only_while_it_is_read() {
    let mut bench = Bench::create(LogConfig::default());
    let filling = TAIL_BYTES_MAX.div_ceil(batch(Offset(0), 1, 1_000, 1_000).size());
    for (count, expected) in
        [(1, false), (1, true), (filling, true), (filling + 1, false), (1, true)]
    {
        let last = (0..count).fold(None, |_, _| Some(copy(&mut bench, 1_000))).expect("a batch");
        assert_eq!(is_cached(&mut bench, &last), expected, "after {count} batches");
    }
}
