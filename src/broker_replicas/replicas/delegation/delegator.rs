//! The owner's side: which batches are delegated, to which shard, and how long they are awaited.
//! Loads are shares of one core.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, Loan, ShardId, SortedMap, SortedSet, Token};
use bytes::Bytes;
use io_api::{Tunable, Tuning};
use records::{BatchHeader, Compression};
use shard_messages::Request;
use telemetry::Delegations;

use super::job::{Assignment, Job, SLICE};
use crate::context::Context;
use crate::logs::PartitionConfig;
use crate::replicas::partition::Partition;
use crate::replicas::validation::{Validation, target_compression};
use crate::setup::Setup;

/// How much less busy than the owner a worker must be, in millionths of a core.
const LOAD_GAP_MIN: Tunable = Tunable::new("delegation", 1, 250_000);
/// The work that a delegation must save to be worth two messages and a wake-up. It
/// shares its name with the gap, so that a simulation lowers both or neither.
const SAVING_MIN: Tunable = Tunable::new("delegation", 1, 32 << 10);
/// A shard with this load takes no batches of others.
const WORKER_LOAD_MAX: f32 = 0.5;
/// The batches at the front of a partition's queue that can have jobs.
pub(crate) const LOOKAHEAD_MAX: usize = 64;
/// The jobs that the owner gives itself, once no worker has fewer.
const OWN_JOBS_MAX: usize = 2;
/// How long a worker gets no batch after it has missed a deadline.
pub(crate) const EXCLUSION: Duration = Duration::from_secs(1);
/// A higher level would fill the idle shards with steps of several milliseconds.
const ZSTD_LEVEL_MAX: i32 = 9;

#[derive(Debug, Default)]
pub(crate) struct Delegator {
    /// The shards that may get batches, least recently used first. Empty unless this one is busy.
    workers: VecDeque<ShardId>,
    /// The worker that has got the latest batch.
    latest: Option<ShardId>,
    excluded_until: SortedMap<ShardId, Instant>,
    /// The partitions whose queues are to be resumed in the next turn, and its latest time.
    waiting: SortedSet<Token>,
    resume_at: Option<Instant>,
    waiting_since: Instant,
    /// For how long any partition has waited since the last sample.
    waited: Duration,
    sampled_at: Instant,
    counts: Delegations,
    tuning: Tuning,
}

/// The jobs of the first batches in a partition's queue; `None` where the owner validates.
#[derive(Debug, Default)]
pub(crate) struct Jobs(VecDeque<Option<Arc<Job>>>);

/// What becomes of the first batch in a queue.
pub(crate) enum Verdict {
    /// The partition waits for the worker.
    Pending,
    /// The batch is valid.
    Accepted(Box<Validation>),
    /// The owner validates it.
    Local,
}

impl Jobs {
    /// The first batch has left the queue.
    pub(crate) fn pop(&mut self) {
        self.0.pop_front();
    }

    /// The owner has begun to validate the first batch.
    pub(crate) fn skip_first(&mut self) {
        if self.0.is_empty() {
            self.0.push_back(None);
        }
    }
}

impl Delegator {
    pub(crate) fn new(tuning: Tuning) -> Self {
        Self { tuning, ..Self::default() }
    }

    /// Takes the shard's recent load without its work for others, and chooses the workers. Returns
    /// the load that it would have without them, or success would end the delegation.
    pub(crate) fn sample(&mut self, setup: &Setup, now: Instant, busy: f32) -> f32 {
        let elapsed = now.since(std::mem::replace(&mut self.sampled_at, now));
        let elapsed = elapsed.max(io_api::BUSY_SAMPLE_INTERVAL);
        let load = (busy + std::mem::take(&mut self.waited).div_duration_f32(elapsed)).min(1.0);
        let cores = &setup.shared.spare_cores;
        cores.publish(now, setup.shard, load);
        self.workers.clear();
        let limit = WORKER_LOAD_MAX.min(load - LOAD_GAP_MIN.get(self.tuning) as f32 / 1e6);
        let is_enabled = setup.config.simple.corelane_shard_balancing_enable;
        if limit > 0.0 && is_enabled && cores.workers_max > 0 {
            let is_allowed =
                |shard: &ShardId| self.excluded_until.get(shard).is_none_or(|until| *until <= now);
            let idle = cores.loads(now).filter(|(_, load)| *load < limit).map(|(shard, _)| shard);
            self.workers.extend(idle.filter(is_allowed));
            // Each owner begins with another worker, and then continues its round.
            let latest = self.latest.unwrap_or(setup.shard);
            self.workers.rotate_left(self.workers.partition_point(|it| *it <= latest));
        }
        load
    }

    #[inline]
    pub(crate) fn has_workers(&self) -> bool {
        !self.workers.is_empty()
    }

    /// Whether an arriving batch should be queued for a worker. The owner is quicker with one that
    /// fits into a slice, together with what this turn has used of its arrival budget.
    #[inline(never)]
    pub(crate) fn wants(
        &self,
        (config, partition): (&PartitionConfig, &Partition),
        records: &Bytes,
        spent: usize,
    ) -> bool {
        let room = SLICE.count(self.tuning).saturating_sub(spent);
        self.worthwhile_work(config, partition, records).is_some_and(|work| work > room)
    }

    /// Starts jobs for the queued `batches` of a partition, while there are free slots.
    pub(crate) fn offer<'a>(
        &mut self,
        cx: &mut Context<'_>,
        (config, partition): (&Arc<PartitionConfig>, &Partition),
        batches: impl Iterator<Item = &'a Bytes>,
        Jobs(jobs): &mut Jobs,
    ) {
        // The other half is for the jobs in progress, whose results would be lost.
        let rebuilt = &cx.setup.shared.spare_cores.rebuilt;
        if config.compression.is_some() && rebuilt.used() > rebuilt.limit() / 2 {
            return;
        }
        for records in batches.take(LOOKAHEAD_MAX).skip(jobs.len()) {
            if self.worthwhile_work(config, partition, records).is_none() {
                jobs.push_back(None);
                continue;
            }
            let Some((worker, _slot)) = self.choose_worker(cx.setup) else { return };
            let job = Arc::new(Job::new(cx.now, records.clone(), Arc::clone(config), worker));
            let assignment = Assignment { job: Arc::downgrade(&job), owner: cx.setup.shard, _slot };
            cx.request(worker, Token::NONE, Request::Validate(Box::new(assignment)));
            jobs.push_back(Some(job));
        }
    }

    /// Ends the job of the first batch in the queue of `token`, unless that is still worth a wait.
    pub(crate) fn poll(
        &mut self,
        cx: &Context<'_>,
        token: Token,
        (config, partition): (&Arc<PartitionConfig>, &mut Partition),
        Jobs(jobs): &mut Jobs,
    ) -> Verdict {
        let job = jobs.front_mut().and_then(Option::take);
        let Some(job) = job.filter(|it| Arc::ptr_eq(&it.config, config)) else {
            return Verdict::Local;
        };
        let (now, deadline, is_own) = (cx.now.mono, job.deadline(), job.worker == cx.setup.shard);
        match job.outcome.get() {
            Some(Some(accepted)) => {
                partition.count_validation(job.records.len(), accepted.work, is_own);
                self.counts.completed += u64::from(!is_own);
                let valid = Validation::accepted(accepted.batch.clone(), accepted.max_timestamp);
                Verdict::Accepted(Box::new(valid))
            }
            Some(None) => Verdict::Local,
            None if now < deadline => {
                self.resume_by(now, token, deadline);
                jobs[0] = Some(job);
                Verdict::Pending
            }
            None => {
                self.counts.timed_out += u64::from(!is_own);
                self.excluded_until.insert(job.worker, now + EXCLUSION);
                self.workers.retain(|it| *it != job.worker);
                Verdict::Local
            }
        }
    }

    /// Has the partition's queue resumed at the next end of a turn, and at the latest `at`.
    pub(crate) fn resume_by(&mut self, now: Instant, token: Token, at: Instant) {
        if self.waiting.is_empty() {
            self.waiting_since = now;
        }
        self.waiting.insert(token);
        self.resume_at = Instant::earliest([self.resume_at, Some(at)]);
    }

    /// The partitions to resume.
    pub(crate) fn take_waiting(&mut self, now: Instant) -> SortedSet<Token> {
        if self.resume_at.take().is_some() {
            self.waited += now.since(self.waiting_since);
        }
        std::mem::take(&mut self.waiting)
    }

    /// The partition no longer waits.
    pub(crate) fn forget(&mut self, token: Token) {
        self.waiting.remove(&token);
        if self.waiting.is_empty() {
            self.resume_at = None;
        }
    }

    #[inline]
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.resume_at
    }

    pub(crate) fn counts(&self) -> Delegations {
        self.counts
    }

    /// The expected work for a batch, if it justifies a job. Queueing costs a copy of the batch.
    fn worthwhile_work(
        &self,
        config: &PartitionConfig,
        partition: &Partition,
        records: &Bytes,
    ) -> Option<usize> {
        let work = partition.validation_cost().estimate(records.len());
        if work < records.len() + SAVING_MIN.count(self.tuning) {
            return None;
        }
        let header = BatchHeader::read(records.first_chunk()?);
        let is_suitable = match target_compression(config, &header) {
            Some(Compression::Zstd { level }) => level <= ZSTD_LEVEL_MAX,
            Some(_) => true,
            None => header.is_compressed(),
        };
        is_suitable.then_some(work)
    }

    /// The shard with the fewest jobs. The owner loses a tie. If there are more workers than cores,
    /// only the first ones count, and one core stays free for requests.
    fn choose_worker(&mut self, setup: &Setup) -> Option<(ShardId, Loan)> {
        let cores = &setup.shared.spare_cores;
        let active = self.workers.len().min(cores.workers_max);
        let counts = || self.workers.range(..active).map(|it| cores.slots(*it).used()).enumerate();
        let (index, fewest) =
            counts().find(|it| it.1 == 0).or_else(|| counts().min_by_key(|it| it.1))?;
        let mut worker = setup.shard;
        if active < self.workers.len() || cores.slots(worker).used() >= fewest.min(OWN_JOBS_MAX) {
            worker = self.workers.remove(index)?;
            self.workers.insert(active - 1, worker);
            self.latest = Some(worker);
        }
        Some((worker, cores.slots(worker).try_borrow(1)?))
    }
}
