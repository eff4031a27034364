//! What the threads of a step share.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use base::Locked;
use client::Session;
use smart_default::SmartDefault;

use crate::cursor::Cursor;
use crate::keys::KeyChooser;
use crate::latency::Latencies;
use crate::leaders::{Leaders, Survey, Watcher};
use crate::payload::{read_payload_file, unix_time};
use crate::topics::Topics;
use crate::workload::{Rate, Workload};

/// How often background results, timeouts and the phases of the step are checked.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// The time of a phase that is not decided yet.
pub(crate) const NEVER: Duration = Duration::from_nanos(u64::MAX);
/// Groups times partitions.
const CURSORS_MAX: usize = 10_000_000;

pub(crate) struct Shared<'a> {
    /// Identifies the step's records, groups and transactions, in all its processes.
    pub(crate) id: u64,
    pub(crate) workload: &'a Workload,
    pub(crate) rate: Rate,
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
    pub(crate) stop: &'a AtomicBool,
    pub(crate) topics: Arc<Topics>,
    pub(crate) first_leaders: Arc<Leaders>,
    pub(crate) watcher: Watcher,
    pub(crate) keys: Option<KeyChooser>,
    pub(crate) payload_file: Option<Vec<u8>>,
    /// All times count from this instant.
    origin: Instant,
    pub(crate) phases: Phases,
    /// By partition.
    pub(crate) acknowledgements: Vec<Acknowledgement>,
    /// By group, then by partition.
    pub(crate) cursors: Vec<Locked<Cursor>>,
    /// Workers whose clients could begin now, whose producers have not finished, and that have
    /// not finished at all.
    pub(crate) ready: AtomicU32,
    pub(crate) producing: AtomicU32,
    pub(crate) running: AtomicU32,
    /// Records so far, with those of the warm-up. Workers add to them once per tick.
    pub(crate) acknowledged: AtomicU64,
    pub(crate) consumed: AtomicU64,
    /// Records consumed since the backlog was built. It is always current.
    pub(crate) drained: AtomicU64,
    /// The produce latencies of the current period of an open-ended warm-up.
    pub(crate) warmup: Locked<Latencies>,
}

/// When the phases of a step change.
#[derive(Default)]
pub(crate) struct Phases {
    /// The first record is due.
    pub(crate) begin: Moment,
    /// The warm-up ends. With a backlog, the consumers pause.
    pub(crate) start: Moment,
    /// The backlog is built.
    pub(crate) resume: Moment,
    pub(crate) drained: Moment,
    /// The schedule ends.
    pub(crate) end: Moment,
}

/// A time that is [`NEVER`] until it is set, and can then only become earlier.
#[derive(SmartDefault)]
pub(crate) struct Moment(#[default(u64::MAX.into())] AtomicU64);

/// The latest acknowledgement for a partition.
pub(crate) struct Acknowledgement {
    pub(crate) end_offset: AtomicI64,
    pub(crate) nanoseconds: AtomicU64,
}

impl<'a> Shared<'a> {
    pub(crate) fn new(
        session: &Session,
        survey: Survey,
        workload: &'a Workload,
        rate: Rate,
        interval: Duration,
        stop: &'a AtomicBool,
    ) -> Result<Self, String> {
        let offsets = &survey.end_offsets;
        if offsets.len() * workload.fan_out() as usize > CURSORS_MAX {
            return Err(format!("--groups times the partitions exceeds {CURSORS_MAX}"));
        }
        let cursor = |offset: &i64| Locked::new(Cursor { position: *offset, ..Cursor::default() });
        let acknowledgement = |offset: &i64| Acknowledgement {
            end_offset: (*offset).into(),
            nanoseconds: AtomicU64::default(),
        };
        let start_at = workload.start_at.map(Duration::from_secs_f64);
        let shared = Self {
            id: start_at.unwrap_or_else(unix_time).as_nanos() as u64,
            workload,
            rate,
            interval,
            timeout: session.settings().timeout(),
            stop,
            watcher: Watcher::start(session, &survey)
                .map_err(|error| format!("starting a thread: {error}"))?,
            keys: KeyChooser::new(workload),
            payload_file: read_payload_file(workload)?,
            phases: Phases::default(),
            acknowledgements: offsets.iter().map(acknowledgement).collect(),
            cursors: (0..workload.fan_out()).flat_map(|_| offsets).map(cursor).collect(),
            ready: 0.into(),
            producing: workload.threads.into(),
            running: workload.threads.into(),
            acknowledged: 0.into(),
            consumed: 0.into(),
            drained: 0.into(),
            warmup: Locked::default(),
            topics: survey.topics,
            first_leaders: survey.leaders,
            origin: Instant::now(),
        };
        if let Some(start_at) = start_at {
            let now = unix_time();
            let late = || format!("the start time passed {:.1?} ago", now.saturating_sub(start_at));
            shared.phases.begin.set(shared.now() + start_at.checked_sub(now).ok_or_else(late)?);
        }
        Ok(shared)
    }

    pub(crate) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.load(SeqCst)
    }

    /// Acknowledged records that are not consumed, averaged over the groups. One of several
    /// processes cannot know it.
    pub(crate) fn backlog(&self) -> Option<u64> {
        let consumed = self.consumed.load(SeqCst).checked_div(self.workload.fan_out().into())?;
        (!self.workload.is_share()).then(|| self.acknowledged.load(SeqCst).saturating_sub(consumed))
    }

    /// Whether consumers wait for the backlog to be built.
    pub(crate) fn is_building(&self, now: Duration) -> bool {
        self.workload.backlog.is_some()
            && (self.phases.start.get()..self.phases.resume.get()).contains(&now)
    }

    /// Tests each cursor that this process answers for, with its partition.
    pub(crate) fn all_cursors(&self, mut test: impl FnMut(usize, &Cursor) -> bool) -> bool {
        let partitions = (0..self.acknowledgements.len()).cycle();
        self.cursors.iter().zip(partitions).all(|(cursor, partition)| {
            cursor.with(|it| (self.workload.is_share() && it.owners == 0) || test(partition, it))
        })
    }
}

impl Moment {
    pub(crate) fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(SeqCst))
    }

    pub(crate) fn set(&self, time: Duration) {
        self.0.fetch_min(time.min(NEVER).as_nanos() as u64, SeqCst);
    }
}
