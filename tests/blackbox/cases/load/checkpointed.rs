//! Numbered records that are large enough to cause segment checkpoints in the topic `t`.

use std::fs;

use blackbox::{Broker, await_that};

pub(crate) const RECORD_BYTES: usize = 50_000;

fn value(offset: i64) -> String {
    format!("{offset:010}").repeat(RECORD_BYTES / 10)
}

pub(crate) fn write(broker: &Broker, topic: &str, offsets: std::ops::Range<i64>) {
    let client = broker.client();
    offsets.for_each(|offset| assert_eq!(client.produce(topic, 0, &[value(offset)]), offset));
}

/// Returns the end offset.
pub(crate) fn check_records(broker: &Broker, topic: &str) -> i64 {
    let values = broker.client().read_values(topic, 0);
    assert!(values.iter().zip(0..).all(|(found, offset)| *found == value(offset)), "{topic}");
    values.len() as i64
}

pub(crate) fn checkpoints(broker: &Broker) -> Vec<i64> {
    let files = fs::read_dir(broker.on_disk("data/t-0")).expect("the log exists").flatten();
    files
        .filter_map(|it| it.file_name().to_str()?.split_once(".checkpoint-")?.0.parse().ok())
        .collect()
}

/// One record is too little for a checkpoint, so the last may remain.
pub(crate) fn write_checkpointed(broker: &Broker, offsets: std::ops::Range<i64>) {
    write(broker, "t", offsets.clone());
    await_that("the log has a checkpoint at its end", || {
        checkpoints(broker).iter().any(|offset| offset + 1 >= offsets.end)
    });
}
