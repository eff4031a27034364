//! Searches for offsets, by time and by epoch, and moves of the log start offset.

use base::{LeaderEpoch, Offset, Token};
use commitlog::Ticket;
use intercom::{
    DeletePartition, Deleted, EpochEnd, EpochEndPartition, FoundOffset, OffsetsPartition, Reply,
};
use protocol::ErrorCode;

use super::{Context, Gathering, Owner, Requester, Serving};
use crate::partition::Place;

/// The values of a timestamp that stand for something else (`ListOffsetsRequest`, KIP-734,
/// KIP-405, KIP-1005, KIP-1023).
mod special {
    pub(super) const LATEST: i64 = -1;
    pub(super) const EARLIEST: i64 = -2;
    pub(super) const MAX_TIMESTAMP: i64 = -3;
    pub(super) const EARLIEST_LOCAL: i64 = -4;
    pub(super) const LATEST_TIERED: i64 = -5;
    pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;
}

/// An answer that is there, or the search that will bring it.
enum Lookup {
    Found(FoundOffset),
    Searching(Token, Ticket),
}

impl Owner {
    pub(super) fn offsets(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        list: &[OffsetsPartition],
    ) {
        let serving = Serving::Offsets(Gathering::new(requester, list.len()));
        let token = self.serving.insert(serving).expect("there was room");
        for (index, part) in list.iter().enumerate() {
            let place = Place { ask: token, index };
            match self.look_up(cx, part) {
                Ok(Lookup::Found(found)) => self.offset_found(cx, place, found),
                Ok(Lookup::Searching(partition, ticket)) => {
                    self.searches.insert((partition, ticket), (place, *part));
                }
                Err(code) => self.offset_found(cx, place, FoundOffset::refused(code)),
            }
        }
    }

    fn look_up(
        &mut self,
        cx: &mut Context<'_>,
        part: &OffsetsPartition,
    ) -> Result<Lookup, ErrorCode> {
        let token = self.find(part.key)?;
        let partition = self.partitions.get_mut(token).expect("it was found a line ago");
        partition.check_leader_epoch(part.leader_epoch)?;
        let found = |offset: Offset, leader_epoch: LeaderEpoch| {
            let error = ErrorCode::NONE;
            Ok(Lookup::Found(FoundOffset { error, offset, timestamp: -1, leader_epoch }))
        };
        let nothing = || found(Offset(-1), LeaderEpoch::NONE);
        let is_told_later = !part.is_follower && partition.is_behind_its_epoch();
        let log = &mut partition.log;
        let ticket = match part.timestamp {
            special::LATEST if is_told_later => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            special::LATEST => {
                let epoch = partition.leader_epoch();
                let end = match part.is_follower {
                    true => partition.log.written_end_offset(),
                    false => partition.readable_end(part.read_committed),
                };
                return found(end, epoch);
            }
            special::EARLIEST | special::EARLIEST_LOCAL => {
                let start = log.log_start_offset();
                let epoch = log.leader_epoch_at(start).unwrap_or(LeaderEpoch::NONE);
                return found(start, epoch);
            }
            // Without tiered storage nothing is in a tier, and nothing waits to be.
            special::LATEST_TIERED | special::EARLIEST_PENDING_UPLOAD => return nothing(),
            special::MAX_TIMESTAMP => log.find_max_timestamp(&mut self.log_effects),
            timestamp if timestamp < 0 => return Err(ErrorCode::UNSUPPORTED_VERSION),
            timestamp => log.find_timestamp(timestamp, &mut self.log_effects),
        };
        self.file_log_effects(cx, token);
        let ticket = ticket.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
        Ok(Lookup::Searching(token, ticket))
    }

    /// A search by timestamp has ended. What those who asked may not read yet is not shown.
    pub(super) fn timestamp_found(
        &mut self,
        cx: &mut Context<'_>,
        partition: Token,
        ticket: Ticket,
        found: Option<commitlog::FoundTimestamp>,
    ) {
        // The log searches for its own retention too: that is nobody's answer.
        let Some((place, part)) = self.searches.remove(&(partition, ticket)) else {
            return;
        };
        let partition = self.partition(partition);
        let end = partition.readable_end(part.read_committed);
        let visible = found.filter(|found| found.offset < end);
        if visible.is_none() && !part.is_follower && partition.is_behind_its_epoch() {
            let refused = FoundOffset::refused(ErrorCode::OFFSET_NOT_AVAILABLE);
            return self.offset_found(cx, place, refused);
        }
        let answer = visible.map_or(
            FoundOffset { error: ErrorCode::NONE, ..FoundOffset::refused(ErrorCode::NONE) },
            |found| FoundOffset {
                error: ErrorCode::NONE,
                offset: found.offset,
                timestamp: found.timestamp,
                leader_epoch: found.leader_epoch,
            },
        );
        self.offset_found(cx, place, answer);
    }

    /// A search by timestamp has ended without an answer.
    pub(super) fn search_failed(
        &mut self,
        cx: &mut Context<'_>,
        partition: Token,
        ticket: Ticket,
        error: ErrorCode,
    ) {
        if let Some((place, _)) = self.searches.remove(&(partition, ticket)) {
            self.offset_found(cx, place, FoundOffset::refused(error));
        }
    }

    fn offset_found(&mut self, cx: &mut Context<'_>, place: Place, found: FoundOffset) {
        let Some(Serving::Offsets(gathering)) = self.serving.get_mut(place.ask) else {
            unreachable!("a search was answered before all of it was done");
        };
        if gathering.set(place.index, found)
            && let Some(Serving::Offsets(gathering)) = self.serving.remove(place.ask)
        {
            cx.reply(gathering.requester, Reply::Offsets(gathering.into_outcomes()));
        }
    }

    pub(super) fn epoch_ends(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        list: &[EpochEndPartition],
    ) {
        let end = |part: &EpochEndPartition| -> Result<EpochEnd, ErrorCode> {
            let token = self.find(part.key)?;
            let partition = self.partitions.get(token).expect("it was found a line ago");
            partition.check_leader_epoch(part.current_epoch)?;
            let (epoch, end_offset) = partition.log.end_offset_for_epoch(part.epoch);
            Ok(EpochEnd { error: ErrorCode::NONE, epoch, end_offset })
        };
        let ends = list.iter().map(|part| end(part).unwrap_or_else(EpochEnd::refused)).collect();
        cx.reply(requester, Reply::EpochEnds(ends));
    }

    /// Moves log start offsets. It is done when every replica that is alive has followed.
    pub(super) fn delete_records(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        list: &[DeletePartition],
    ) {
        let serving = Serving::Deletes(Gathering::new(requester, list.len()));
        let token = self.serving.insert(serving).expect("there was room");
        for (index, part) in list.iter().enumerate() {
            let place = Place { ask: token, index };
            match self.delete_one(cx, part) {
                Ok((partition, before)) => {
                    self.partition(partition).deletes.push((before, place));
                    self.starts_moved(cx, partition);
                }
                Err(code) => self.records_deleted(cx, place, Deleted::refused(code)),
            }
        }
    }

    /// The log of the partition begins later, or that of a follower: who waited for that is told.
    pub(super) fn starts_moved(&mut self, cx: &mut Context<'_>, token: Token) {
        let image = cx.image;
        let partition = self.partition(token);
        if partition.deletes.is_empty() {
            return;
        }
        let start = partition.log.log_start_offset();
        let is_alive = |node| {
            let broker = image.and_then(|image| image.broker(node));
            broker.is_some_and(|broker| !broker.fenced)
        };
        let followers = partition.followers.as_deref();
        let low = followers.map_or(start, |leader| leader.low_watermark(start, is_alive));
        let all = std::mem::take(&mut partition.deletes).into_iter();
        let (done, waiting): (Vec<_>, Vec<_>) = all.partition(|(before, _)| *before <= low);
        partition.deletes = waiting;
        for (_, place) in done {
            let deleted = Deleted { error: ErrorCode::NONE, low_watermark: low };
            self.records_deleted(cx, place, deleted);
        }
    }

    /// Nobody here finds out any more whether the replicas have followed.
    pub(super) fn refuse_deletes(&mut self, cx: &mut Context<'_>, token: Token, code: ErrorCode) {
        for (_, place) in std::mem::take(&mut self.partition(token).deletes) {
            self.records_deleted(cx, place, Deleted::refused(code));
        }
    }

    fn records_deleted(&mut self, cx: &mut Context<'_>, place: Place, deleted: Deleted) {
        let Some(Serving::Deletes(gathering)) = self.serving.get_mut(place.ask) else {
            unreachable!("a deletion was answered before all of it was done");
        };
        if gathering.set(place.index, deleted)
            && let Some(Serving::Deletes(gathering)) = self.serving.remove(place.ask)
        {
            cx.reply(gathering.requester, Reply::DeleteRecords(gathering.into_outcomes()));
        }
    }

    /// Moves the start of a partition's log, and says up to where.
    fn delete_one(
        &mut self,
        cx: &mut Context<'_>,
        part: &DeletePartition,
    ) -> Result<(Token, Offset), ErrorCode> {
        let token = self.find(part.key)?;
        let partition = self.partitions.get_mut(token).expect("it was found a line ago");
        if !partition.deletes_old_records() {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let high_watermark = partition.high_watermark();
        let before = if part.before == Offset(-1) { high_watermark } else { part.before };
        if before.0 < 0 || before > high_watermark {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        let moved = partition.log.delete_records(cx.now, before, &mut self.log_effects);
        self.file_log_effects(cx, token);
        moved.map_err(|_| ErrorCode::OFFSET_OUT_OF_RANGE)?;
        Ok((token, before))
    }
}
