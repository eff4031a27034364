//! The parts that several sentences share.

use recording::{Client, Partition};

pub(crate) fn time(ms: impl Into<i64>) -> String {
    match ms.into() {
        ms @ ..1_000 => format!("{ms} ms"),
        ms @ ..120_000 => format!("{:.1} s", ms as f64 / 1e3),
        ms => format!("{} min", ms / 60_000),
    }
}

/// The id is quoted, so that it cannot pass for a part of the sentence.
pub(crate) fn client(Client { id, principal, host }: &Client) -> String {
    match &**principal {
        "" | "User:ANONYMOUS" => format!("client {id:?} at {host}"),
        _ => format!("client {id:?} ({principal} at {host})"),
    }
}

pub(crate) fn partition(Partition { topic, index }: &Partition) -> String {
    if topic.is_empty() { "a partition".to_owned() } else { format!("{topic}-{index}") }
}

pub(crate) fn partitions(example: &Partition, count: u32) -> String {
    if count > 1 { format!("{count} partitions") } else { partition(example) }
}

pub(crate) fn list(items: &[String]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => items.concat(),
    }
}
