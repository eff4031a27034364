//! One share partition on its leader, from the read of its state to its eviction.

use std::collections::VecDeque;

use base::{Duration, Instant, LeaderEpoch, Token};
use broker_replicas::context::Context;
use broker_replicas::replicas::ShareLogs;
use bytes::Bytes;
use commitlog::Ticket;
use config::OffsetReset;
use io_api::IoResult;
use protocol::ErrorCode;
use shard_messages::{AcknowledgeFailure, PartitionKey, ShareRecords};
use share_partition::{
    Acknowledgements, AcquisitionBudget, DeadLetter, Member, SharePartition, StateBatch,
    StateWrite, StoredState, WriteId,
};
use share_state::{Operation, Response};

use super::confirmations::{Outcome, Slot};
use super::reader::{Reader, Reads, Wanted};
use crate::share::settings::GroupSettings;

/// The pause after a failed read or write of the state.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// | From | To | When |
/// |---|---|---|
/// | Unread | Reading | the backoff is over |
/// | Reading | Unread | the share coordinator is unavailable |
/// | Reading | Resetting | the state has no start offset |
/// | Reading, Resetting | Active | the start offset is known |
/// | any | Failed | the share coordinator refuses this leader or state epoch |
///
/// A failed partition reports its error until the backoff is over, and is then evicted.
#[derive(Debug)]
enum Stage {
    Unread,
    Reading,
    /// Applies `share.auto.offset.reset`, perhaps with a search by timestamp.
    Resetting(Option<Ticket>),
    Active(SharePartition),
    Failed(ErrorCode),
}

#[derive(Debug)]
pub(super) struct Leader {
    log: Token,
    key: PartitionKey,
    leader_epoch: LeaderEpoch,
    state_epoch: i32,
    pub(super) settings: GroupSettings,
    stage: Stage,
    backoff_until: Option<Instant>,
    /// Whether the share coordinator has a start offset.
    is_stored: bool,
    reader: Reader,
    /// The latest `MaxRecords`, which is how far the reader reads ahead.
    records_wanted: u32,
    unconfirmed: VecDeque<(WriteId, Slot)>,
    /// The dead letters that were written. They are archived together, because each pass visits the
    /// whole window.
    written_letters: Vec<DeadLetter>,
}

/// The life cycle.
impl Leader {
    pub(super) fn new(
        log: Token,
        key: PartitionKey,
        leader_epoch: LeaderEpoch,
        settings: GroupSettings,
    ) -> Self {
        Self {
            log,
            key,
            leader_epoch,
            state_epoch: 0,
            settings,
            stage: Stage::Unread,
            backoff_until: None,
            is_stored: false,
            reader: Reader::default(),
            records_wanted: 1,
            unconfirmed: VecDeque::new(),
            written_letters: Vec::new(),
        }
    }

    pub(super) fn key(&self) -> PartitionKey {
        self.key
    }

    pub(super) fn log(&self) -> Token {
        self.log
    }

    /// Whether its state is still valid. Another broker may have led in a skipped epoch.
    pub(super) fn check_leadership(&mut self, logs: &ShareLogs<'_>) -> bool {
        let Ok((log, epoch)) = logs.leader(self.key) else { return false };
        let is_valid = log == self.log && epoch.0 <= self.leader_epoch.0.saturating_add(1);
        if is_valid {
            self.leader_epoch = epoch;
        }
        is_valid
    }

    /// Whether it has failed, and its error has been reported for long enough.
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Failed(_)) && self.backoff_until.is_none()
    }

    /// Whether it waits for nothing but consumers, or for a share coordinator that has failed it.
    pub(super) fn is_settled(&self) -> bool {
        self.backoff_until.is_some() || self.window().is_none_or(SharePartition::is_settled)
    }

    /// Whether reading its state again would give the same state.
    pub(super) fn is_restorable(&self) -> bool {
        self.window()
            .is_none_or(|it| self.is_stored && it.is_settled() && it.next_expiry().is_none())
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.backoff_until, self.window().and_then(SharePartition::next_expiry)])
    }

    /// Applies the time and the state of the log. Returns the number of expired locks.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, logs: &mut ShareLogs<'_>) -> u64 {
        self.backoff_until.take_if(|at| *at <= cx.now.mono);
        if let Stage::Resetting(search) = self.stage {
            self.reset_offset(cx, logs, search);
        }
        self.follow_log_start(logs);
        let Stage::Active(window) = &mut self.stage else { return 0 };
        window.end_dead_letters(&std::mem::take(&mut self.written_letters));
        self.reader.index.forget_below(window.start_offset());
        window.expire_locks(cx.now.mono, &self.settings.limits)
    }

    /// The acknowledgements that will never be confirmed if it is evicted now.
    pub(super) fn into_unconfirmed(self) -> impl Iterator<Item = Slot> {
        self.unconfirmed.into_iter().map(|(_, slot)| slot)
    }

    pub(super) fn window(&self) -> Option<&SharePartition> {
        if let Stage::Active(window) = &self.stage { Some(window) } else { None }
    }

    fn follow_log_start(&mut self, logs: &ShareLogs<'_>) {
        if let (Stage::Active(window), Some(log)) = (&mut self.stage, logs.get(self.log)) {
            window.follow_log_start(log.log_start_offset());
        }
    }

    fn reset_offset(&mut self, cx: &mut Context<'_>, logs: &mut ShareLogs<'_>, by: Option<Ticket>) {
        let log = self.log;
        let start = match (by, self.settings.offset_reset, logs.latest_offset(log)) {
            (None, OffsetReset::Earliest, _) => logs.get(log).map(|it| it.log_start_offset()),
            (_, _, None) => None,
            (None, OffsetReset::Latest, latest) => latest,
            (None, OffsetReset::ByDuration { ms }, _) => {
                let search = logs.search(cx, log, cx.now.wall_ms.saturating_sub(ms).max(0));
                self.backoff_until = search.is_none().then(|| cx.now.mono + RETRY_BACKOFF);
                return self.stage = Stage::Resetting(search);
            }
            (Some(search), _, Some(latest)) => match logs.take_found(log, search) {
                Some(Err(error)) => return self.fail(cx.now.mono, error),
                Some(Ok(found)) => Some(found.map_or(latest, |offset| offset.min(latest))),
                None => None,
            },
        };
        if let Some(start) = start {
            let window = SharePartition::restore(start, Vec::new(), &self.settings.limits);
            self.stage = Stage::Active(window);
        }
    }

    fn fail(&mut self, now: Instant, error: ErrorCode) {
        (self.stage, self.backoff_until) = (Stage::Failed(error), Some(now + RETRY_BACKOFF));
    }
}

/// The share coordinator and the dead-letter topic.
impl Leader {
    /// The next read or write of its state. [`Self::on_response`] follows before another.
    pub(super) fn next_operation(&mut self) -> Option<Operation> {
        let (leader_epoch, state_epoch) = (self.leader_epoch, self.state_epoch);
        match &mut self.stage {
            _ if self.backoff_until.is_some() => None,
            Stage::Unread => {
                self.stage = Stage::Reading;
                Some(Operation::Read { leader_epoch })
            }
            Stage::Active(window) => {
                let StateWrite { start_offset, delivery_complete_count, batches } =
                    window.begin_write()?;
                Some(Operation::Write(share_state::Write {
                    state_epoch,
                    leader_epoch,
                    start_offset,
                    delivery_complete_count,
                    batches: batches.into_iter().map(to_stored).collect(),
                }))
            }
            Stage::Reading | Stage::Resetting(_) | Stage::Failed(_) => None,
        }
    }

    /// `confirm` gets the acknowledgements that have waited for this response, and their error.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        response: Response,
        mut confirm: impl FnMut(Slot, Option<ErrorCode>),
    ) {
        let error = response.as_ref().err().map(|failure| client_error(failure.code));
        let is_lost = response.as_ref().is_err_and(|failure| !keeps_state(failure.code));
        self.backoff_until = error.map(|_| now + RETRY_BACKOFF);
        if let Stage::Active(window) = &mut self.stage {
            let write = window.end_write(error.is_none());
            self.is_stored |= error.is_none();
            while let Some((_, slot)) = self.unconfirmed.pop_front_if(|it| is_lost || it.0 <= write)
            {
                confirm(slot, error);
                // The next write lacks the acknowledgement that was too large. During a backoff,
                // the end of the last session would evict the partition before that write.
                self.backoff_until.take_if(|_| error == Some(ErrorCode::UNKNOWN_SERVER_ERROR));
            }
            if let Some(error) = error.filter(|_| is_lost) {
                self.fail(now, error);
            }
            return;
        }
        match (response, error) {
            (Ok(state), _) => {
                (self.state_epoch, self.is_stored) = (state.state_epoch, state.start_offset.0 >= 0);
                let batches = state.batches.into_iter().map(from_stored).collect();
                let window =
                    SharePartition::restore(state.start_offset, batches, &self.settings.limits);
                self.stage =
                    if self.is_stored { Stage::Active(window) } else { Stage::Resetting(None) };
            }
            // Consumers do not expect this error from a fetch.
            (_, Some(ErrorCode::COORDINATOR_NOT_AVAILABLE) | None) => self.stage = Stage::Unread,
            (_, Some(error)) => self.fail(now, error),
        }
    }

    pub(super) fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        if let Stage::Active(it) = &mut self.stage { it.take_dead_letters() } else { Vec::new() }
    }

    /// Takes effect at the next [`Self::advance`].
    pub(super) fn end_dead_letter(&mut self, letter: DeadLetter) {
        self.written_letters.push(letter);
    }
}

/// Consumers.
impl Leader {
    pub(super) fn acknowledge(
        &mut self,
        now: Instant,
        member: &str,
        acknowledgements: &Acknowledgements,
        slot: Slot,
    ) -> Outcome {
        let Stage::Active(window) = &mut self.stage else {
            return Some(Err(AcknowledgeFailure::Error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)));
        };
        match window.acknowledge(now, &self.settings.limits, member, acknowledgements) {
            Ok(Some(write)) => self.unconfirmed.push_back((write, slot)),
            result => return Some(result.map(drop).map_err(AcknowledgeFailure::Refused)),
        }
        None
    }

    /// Returns whether the member had locks.
    pub(super) fn release(&mut self, member: &str) -> bool {
        let Stage::Active(window) = &mut self.stage else { return false };
        window.release_member(&self.settings.limits, member) > 0
    }

    /// Takes the `MaxRecords` of a fetch.
    pub(super) fn want(&mut self, records: u32) {
        self.records_wanted = records;
    }

    /// Looks for the batches of the next acquisition. `id` is its token in the shard's table.
    pub(super) fn read_ahead(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        reads: &mut Reads,
        id: Token,
    ) {
        self.follow_log_start(logs);
        if let Some(wanted) = self.wanted() {
            self.reader.read_ahead(cx, logs, reads, (id, self.log), wanted);
        }
    }

    pub(super) fn on_read_admitted(&mut self) {
        self.reader.is_queued = false;
    }

    pub(super) fn on_read(&mut self, logs: &ShareLogs<'_>, result: IoResult<Bytes>) {
        self.reader.on_read(logs.get(self.log).map(|log| &***log), result);
    }

    /// The bytes that a fetch would find, counted up to `enough`. An error is enough, and so are
    /// as many records as it may acquire.
    pub(super) fn ready_bytes(&self, logs: &ShareLogs<'_>, enough: u32) -> u32 {
        if matches!(self.stage, Stage::Failed(_)) || self.reader.error.is_some() {
            return enough;
        }
        let (Some(wanted), Some(log)) = (self.wanted(), logs.get(self.log)) else { return 0 };
        let end = log.readable_end(self.settings.read_committed);
        let (mut offset, mut bytes) = (wanted.next, 0_u32);
        while bytes < enough
            && let Some(batch) = self.reader.index.find(log, offset, false)
            && batch.last < end
        {
            offset = batch.last.plus(1);
            let is_full = offset.0 - wanted.next.0 >= wanted.records.into();
            bytes = if is_full { enough } else { bytes.saturating_add(batch.bytes) };
        }
        bytes
    }

    /// The error that a fetch is to report instead of records.
    pub(super) fn take_error(&mut self) -> Option<ErrorCode> {
        if let Stage::Failed(error) = self.stage { Some(error) } else { self.reader.error.take() }
    }

    pub(super) fn acquire(
        &mut self,
        now: Instant,
        logs: &ShareLogs<'_>,
        member: &Member,
        budget: &mut AcquisitionBudget,
    ) -> Option<ShareRecords> {
        let (Stage::Active(window), Some(log)) = (&mut self.stage, logs.get(self.log)) else {
            return None;
        };
        let (index, read_committed) = (&mut self.reader.index, self.settings.read_committed);
        let end = log.readable_end(read_committed);
        let find = |offset| index.find(log, offset, read_committed).filter(|it| it.last < end);
        let taken = window.acquire(now, &self.settings.limits, member, budget, find);
        let taken_end = taken.records.last()?.last.plus(1);
        let parts = index.parts(&taken.batches);
        index.unpin(&taken.batches, taken_end);
        Some(ShareRecords { acquired: taken.records, parts })
    }

    fn wanted(&self) -> Option<Wanted> {
        let (window, limits) = (self.window()?, &self.settings.limits);
        let (next, new) = (window.next_available(limits)?, window.end_offset());
        let records = self.records_wanted.min(limits.record_locks);
        Some(Wanted { next, new, records, read_committed: self.settings.read_committed })
    }
}

/// Whether the stored state is still the one that was read. Reading it again would forget the
/// delivery counts of the locked records, so a write that always fails would repeat them forever.
fn keeps_state(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::UNKNOWN_SERVER_ERROR
            | ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
    )
}

/// The error code that a consumer receives for an error of the share coordinator.
fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => code,
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH => {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        }
        _ => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}

fn to_stored(batch: StateBatch) -> share_state::StateBatch {
    share_state::StateBatch {
        first_offset: batch.first,
        last_offset: batch.last,
        delivery_state: batch.state.code(),
        delivery_count: batch.delivery_count,
    }
}

fn from_stored(batch: share_state::StateBatch) -> StateBatch {
    StateBatch {
        first: batch.first_offset,
        last: batch.last_offset,
        state: StoredState::of_code(batch.delivery_state),
        delivery_count: batch.delivery_count,
    }
}
