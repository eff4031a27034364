//! KAFKA_STORAGE_ERROR needs a cause: a full or failed disk of the broker that returns it, or for a
//! read of a tiered topic a faulty store. The injected faults show when a disk or the store is
//! faulty.

use base::{Duration, Instant};
use protocol::ErrorCode;
use sim_driver::{DirectoryFault, StoreFaults};

use super::Context;
use super::script::BROKERS;
use crate::excuses::Excuse;
use crate::fault::Fault;
use crate::violation::{Violation, ensure};

/// A directory stays full for a second, and for twice as long whenever it fills again. So that time
/// is at most a second longer than the time since it first filled, and never longer than this.
const FULL_TIME_MAX: Duration = Duration::from_secs(30);
/// That second, and the time that a broker may take to notice free space.
const DISK_GRACE: Duration = Duration::from_secs(3);
/// A failed download is kept for its reader for a second, and for a pause after the first report.
const STORE_GRACE: Duration = Duration::from_millis(1_300);

#[derive(Debug, Default)]
pub(super) struct Causes {
    disks: [DiskState; BROKERS],
    /// Until when a request can meet a fault of the store.
    store_until: Instant,
    /// The longest time that an operation of the faulty store takes.
    store_duration: Duration,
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

/// Checks the error code of a response that has just arrived. A read has a topic.
pub(super) fn check(
    cx: &Context<'_>,
    code: ErrorCode,
    read: Option<usize>,
) -> Result<(), Violation> {
    if code != ErrorCode::KAFKA_STORAGE_ERROR {
        return Ok(());
    }
    let (ledger, node, sent_at) = (&*cx.ledger, cx.responder(), cx.sent_at());
    let disk = &ledger.causes.disks[node];
    let is_faulty = !disk.faults.is_empty() || disk.has_failed || sent_at <= disk.until;
    let read = read.filter(|topic| ledger.topics[*topic].policy.was_tiered);
    let is_store_faulty = read.is_some() && sent_at <= ledger.causes.store_until;
    ensure(
        ledger.excuses.apply_if(Excuse::FaultyDisk, is_faulty)
            || ledger.excuses.apply_if(Excuse::FaultyStore, is_store_faulty),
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
        if is_faulty {
            self.store_until = Instant::FAR_FUTURE;
            self.store_duration =
                self.store_duration.max(2 * Duration::from_micros(latency.max_us));
        } else {
            self.store_until = self.store_until.min(now + self.store_duration + STORE_GRACE);
        }
    }
}
