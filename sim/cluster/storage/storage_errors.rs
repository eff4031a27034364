//! KAFKA_STORAGE_ERROR needs a cause: a full or failed disk of the broker that returns it, or for a
//! read of a tiered topic a faulty store or a deleted segment. The injected faults show when a disk
//! or the store is faulty.

use base::{Duration, Instant};
use protocol::ErrorCode;
use sim_driver::{DirectoryFault, StoreFaults};

use super::Context;
use super::script::BROKERS;
use super::view::View;
use crate::excuses::Excuse;
use crate::fault::Fault;
use crate::violation::{Violation, ensure};

/// A directory stays full for a second, and for twice as long whenever it fills again. So that time
/// is at most a second longer than the time since it first filled, and never longer than this.
const FULL_TIME_MAX: Duration = Duration::from_secs(30);
/// That second, and the time that a broker may take to notice free space.
const DISK_GRACE: Duration = Duration::from_secs(3);
/// The slowest operation of the store, and the 10 s for which a broker keeps its failure for the
/// next read.
const STORE_GRACE: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Causes {
    disks: [DiskState; BROKERS],
    /// Until when a request can meet a fault of the store.
    store_until: Instant,
}

#[derive(Debug, Default)]
struct DiskState {
    /// The directories with a fault, and `None` if the whole disk is short of space.
    faults: Vec<Option<&'static str>>,
    /// When the running process first had a fault.
    since: Option<Instant>,
    /// A directory that has failed stays offline until a restart.
    has_failed: bool,
    /// Until when a request can meet the effects of faults that have ended.
    until: Instant,
}

/// Checks the error code of a response that has just arrived. A read has a topic and an offset.
pub(super) fn check(
    cx: &Context<'_>,
    code: ErrorCode,
    read: Option<(usize, i64)>,
) -> Result<(), Violation> {
    if code != ErrorCode::KAFKA_STORAGE_ERROR {
        return Ok(());
    }
    let (ledger, node, sent_at) = (&*cx.ledger, cx.responder(), cx.sent_at());
    let disk = &ledger.causes.disks[node];
    let is_faulty = !disk.faults.is_empty() || disk.has_failed || sent_at <= disk.until;
    let read = read.filter(|(topic, _)| ledger.topics[*topic].policy.was_tiered);
    let is_store_faulty = read.is_some() && sent_at <= ledger.causes.store_until;
    let is_deleted = |(topic, offset): (usize, i64)| {
        let view = ledger.model(topic).map(|it| View::new(it, node, ledger.rules(topic, cx.now)));
        view.is_some_and(|view| view.check_start(offset + 1).is_ok())
    };
    ensure(
        ledger.excuses.apply_if(Excuse::FaultyDisk, is_faulty)
            || ledger.excuses.apply_if(Excuse::FaultyStore, is_store_faulty)
            || ledger.excuses.apply_if(Excuse::DeletedSegment, read.is_some_and(is_deleted)),
        || format!("unexplained storage error: n{node} has no full or failed disk"),
    )
}

impl Causes {
    pub(super) fn on_fault(&mut self, now: Instant, fault: Fault) {
        let (node, place, is_faulty) = match fault {
            Fault::FreeSpace(node, free_bytes) => (node, None, free_bytes.is_some()),
            Fault::Directory(node, directory, fault) => {
                self.disks[node].has_failed |= matches!(fault, Some(DirectoryFault::Failed));
                let is_faulty = !matches!(
                    fault,
                    None | Some(
                        DirectoryFault::SlowSyncs(_) | DirectoryFault::SlowDirectorySyncs(_)
                    )
                );
                (node, Some(directory), is_faulty)
            }
            _ => return,
        };
        let disk = &mut self.disks[node];
        if is_faulty {
            disk.faults.push(place);
            disk.since.get_or_insert(now);
        } else if disk.faults.contains(&place) {
            disk.faults.retain(|it| *it != place);
            disk.until = now + now.since(disk.since.unwrap_or(now)).min(FULL_TIME_MAX) + DISK_GRACE;
        }
    }

    /// A process that starts on a healthy disk knows nothing of earlier faults.
    pub(super) fn on_started(&mut self, now: Instant, node: usize) {
        let disk = &mut self.disks[node];
        if disk.faults.is_empty() && disk.since.is_some() {
            *disk = DiskState { until: now, ..DiskState::default() };
        }
    }

    pub(super) fn on_store_faults(&mut self, now: Instant, faults: StoreFaults) {
        let StoreFaults { latency, errors_percent, lost_responses_percent, corruptions_percent } =
            faults;
        let is_faulty = errors_percent + lost_responses_percent + corruptions_percent > 0
            || latency.max_us > StoreFaults::NONE.latency.max_us;
        self.store_until =
            if is_faulty { Instant::FAR_FUTURE } else { self.store_until.min(now + STORE_GRACE) };
    }
}
