//! The short path of a read, for a consumer or an in-sync follower that keeps up.
//!
//! It only recognises the usual case. Errors, limits, throttles and files are left to
//! [`super::read::Reader`], with which debug builds compare its results.

use base::LeaderEpoch;
use commitlog::ReadRequest;
use io_api::Part;
use shard_messages::{FetchMode, FetchPartition, FetchSource, Fetched, Readiness};

use super::partition::Partition;
use super::read::{is_high_watermark_due, preferred_replica, read_cached};
use crate::context::Context;
use crate::logs::ManagedLog;

/// Fills `fetched` with all that the client lacks, if that is in memory and below every limit. The
/// result then does not depend on the order in which a request's partitions are read. Otherwise it
/// returns false, and `fetched` is unchanged.
#[inline(always)]
pub(super) fn try_read(
    cx: &Context<'_>,
    (log, partition): (&mut ManagedLog, &Partition),
    (mode, part): (&FetchMode, &FetchPartition),
    budget: u32,
    fetched: &mut Fetched,
) -> bool {
    if !is_usable(log, partition, part) {
        return false;
    }
    let high_watermark = log.high_watermark();
    let (offset, up_to, is_urgent) = match (mode.follower, partition.followers()) {
        (Some(follower), Some(leader))
            if leader.has_follower(follower.node) && leader.is_in_isr(follower.node) =>
        {
            let is_urgent = is_high_watermark_due(follower, part, high_watermark);
            (part.next_send_offset.max(part.offset), log.written_end_offset(), is_urgent)
        }
        (None, _) if serves_consumer(cx, partition, mode, part) => {
            (part.offset, log.readable_end(mode.read_committed), false)
        }
        _ => return false,
    };
    // A read that reaches its limit exactly also ends a consumer's wait.
    let bytes_max = part.bytes_max.min(budget).saturating_sub(1);
    let request = ReadRequest { offset, up_to, bytes_max, at_least_one: false };
    let is_level = mode.follower.is_some() && offset == up_to;
    if !is_level && !read_cached(log, &request, mode.read_committed, fetched) {
        return false;
    }
    partition.count_work(0);
    fetched.high_watermark = high_watermark;
    fetched.last_stable_offset = log.last_stable_offset();
    fetched.log_start_offset = log.log_start_offset();
    if is_urgent {
        fetched.readiness = Readiness::IMMEDIATE;
    }
    true
}

/// Whether the log is in service, and the client knows its current epochs.
#[inline(always)]
fn is_usable(log: &ManagedLog, partition: &Partition, part: &FetchPartition) -> bool {
    (log.steady_epoch().is_some() || (log.is_open() && !log.has_damaged_segments()))
        && !log.is_truncating()
        && partition.check_leader_epoch(part.leader_epoch).is_ok()
        && (part.last_epoch == LeaderEpoch::NONE
            || Some(part.last_epoch) == log.latest_leader_epoch())
}

#[inline(always)]
fn serves_consumer(
    cx: &Context<'_>,
    partition: &Partition,
    mode: &FetchMode,
    part: &FetchPartition,
) -> bool {
    match mode.source {
        FetchSource::Repair => false,
        _ if partition.watch.abandoned_until.is_some() => false,
        _ if partition.is_leader() => preferred_replica(cx, partition, mode, part).is_none(),
        FetchSource::Leader => false,
        _ => partition.is_follower() && partition.is_in_sync(),
    }
}

/// Panics unless a result of [`try_read`] equals that of the general path.
pub(super) fn assert_equal(short: &Fetched, general: &Fetched) {
    let fields = |it: &Fetched| {
        let offsets = (it.offsets(), it.last_stable_offset, it.next_offset);
        let sizes = (it.bytes, it.first_batch_bytes, it.readiness);
        (offsets, sizes, it.exceeds_limit, it.is_remote, it.details.is_some())
    };
    let is_same = |pair: (&Part, &Part)| matches!(pair, (Part::Bytes(a), Part::Bytes(b)) if a == b);
    assert!(
        fields(short) == fields(general) && short.parts.iter().zip(&*general.parts).all(is_same),
        "the short path reads {short:?}, but the general path reads {general:?}"
    );
}
