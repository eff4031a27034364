//! Which requests without a session an implicit one can serve (decision 0069).

use io_api::Tunable;
use shard_messages::{FetchMode, Fetched, Readiness};

use crate::handlers::exchange::Exchange;

/// A shorter list gains too little.
const PARTITIONS_MIN: Tunable = Tunable::new("implicit session", 1, 8);
/// A longer list would hold the shard for more than about a millisecond.
const PARTITIONS_MAX: usize = 8192;

/// Whether a Fetch without a session and with this many partitions may use an implicit one.
pub(super) fn applies(exchange: &Exchange<'_>, mode: &FetchMode, partitions: usize) -> bool {
    let partitions_min = PARTITIONS_MIN.count(exchange.cx.setup.tuning);
    mode.is_consumer() && (partitions_min..=PARTITIONS_MAX).contains(&partitions)
}

/// Whether these are records without an error, whose selection does not depend on their order.
pub(super) fn is_plain<'a>(mut results: impl Iterator<Item = &'a Fetched>, bytes_max: u32) -> bool {
    let mut total = Readiness::NONE;
    results.all(|it| {
        total += it.readiness;
        let is_refused = || it.error.is_error() || it.details.is_some();
        let is_withheld = it.bytes == 0 && (it.readiness > Readiness::NONE || is_refused());
        !(total.reaches(bytes_max) || is_withheld || it.exceeds_limit || it.is_remote)
    })
}

/// Whether a session pays off. It makes a partition with records dearer, and an idle one cheaper.
pub(super) fn is_mostly_idle<'a>(
    results: impl Iterator<Item = &'a Fetched>,
    partitions: usize,
) -> bool {
    results.filter(|it| it.bytes > 0).count() <= partitions.div_ceil(2)
}

#[cfg(test)]
mod tests {
    use protocol::ErrorCode;

    use super::*;

    #[test]
    fn results_are_plain_unless_a_limit_or_an_error_has_decided() {
        let read = |bytes, backlog| Fetched {
            bytes,
            readiness: Readiness::bytes(backlog),
            ..Fetched::empty()
        };
        for (second, expected) in [
            (read(0, 0), true),
            (read(20, 59), true),
            (read(20, 60), false),
            (read(0, 10), false),
            (Fetched { exceeds_limit: true, ..read(20, 20) }, false),
            (Fetched { is_remote: true, ..read(0, 0) }, false),
            (Fetched::rejected(ErrorCode::FENCED_LEADER_EPOCH), false),
        ] {
            assert_eq!(is_plain([&read(40, 40), &second].into_iter(), 100), expected, "{second:?}");
        }
    }
}
