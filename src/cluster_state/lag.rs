//! A group's lag in each partition, and its cause.

use base::SortedMap;

use crate::model::{Group, GroupType, LogOffsets, Member, PartitionId};

/// The lag of a group.
#[derive(Clone, Debug)]
pub struct GroupLag<'a> {
    /// The group.
    pub group: &'a Group,
    /// The partitions that are assigned or have a position, sorted.
    pub partitions: Vec<PartitionLag<'a>>,
    /// The sum of the known lags.
    pub known: u64,
    /// The number of partitions whose lag is unknown.
    pub unknown_partitions: usize,
}

/// The lag of a group in one partition.
#[derive(Clone, Debug)]
pub struct PartitionLag<'a> {
    /// The partition.
    pub id: &'a PartitionId,
    /// The members to which it is assigned. Only share groups have several.
    pub members: Vec<&'a Member>,
    /// The committed offset, or the start offset of a share partition.
    pub committed: Option<i64>,
    /// None if no leader has reported the offsets.
    pub log: Option<&'a LogOffsets>,
    /// The offsets from the commit, or else from the log start, to the high watermark.
    pub lag: Option<u64>,
    /// None if nothing that a broker can see prevents progress.
    pub cause: Option<Cause>,
    /// A less specific cause that applies too.
    pub second_cause: Option<Cause>,
}

/// Why a group makes no progress in a partition, most specific first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Cause {
    /// The group has not passed the last stable offset, and most of its lag is beyond it.
    OpenTransaction,
    /// No leader has reported the partition's offsets.
    Unavailable,
    /// The committed offset is outside the log.
    OutOfRange,
    /// The partition is unassigned while the group is not stable.
    Rebalancing,
    /// The group is empty.
    NoMembers,
    /// The group is stable, but no member has the partition.
    Unassigned,
    /// The partition is assigned and has records, but no position.
    NoCommit,
    /// Most of the lag is before the last stable offset. If those records are aborted, the group
    /// is blocked already.
    TransactionAhead,
}

impl Cause {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether the cause is an open transaction.
    pub fn is_transaction(self) -> bool {
        matches!(self, Self::OpenTransaction | Self::TransactionAhead)
    }
}

impl PartitionLag<'_> {
    /// The causes, most specific first.
    pub fn causes(&self) -> impl Iterator<Item = Cause> {
        self.cause.into_iter().chain(self.second_cause)
    }
}

impl<'a> GroupLag<'a> {
    fn new(group: &'a Group, partitions: Vec<PartitionLag<'a>>) -> Self {
        Self {
            group,
            known: partitions.iter().filter_map(|it| it.lag).fold(0, u64::saturating_add),
            unknown_partitions: partitions.iter().filter(|it| it.lag.is_none()).count(),
            partitions,
        }
    }

    /// The lag in only some of the partitions.
    pub fn filter(self, keep: impl Fn(&PartitionLag<'a>) -> bool) -> Self {
        Self::new(self.group, self.partitions.into_iter().filter(keep).collect())
    }

    /// The lag, if it is known for every partition.
    pub fn total(&self) -> Option<u64> {
        (self.unknown_partitions == 0 && self.group.error.is_none()).then_some(self.known)
    }
}

impl Group {
    /// Computes the lag. `logs` must have been read after the group: otherwise a recent commit
    /// appears to be beyond the end of the log.
    pub fn lag<'a>(
        &'a self,
        logs: impl Fn(&PartitionId) -> Option<&'a LogOffsets>,
    ) -> GroupLag<'a> {
        let mut owners: SortedMap<&PartitionId, Vec<&Member>> =
            self.offsets.keys().map(|id| (id, Vec::new())).collect();
        for member in &self.members {
            member.assignment.iter().for_each(|id| owners.entry(id).or_default().push(member));
        }
        // A transaction cannot explain why the stable records were not committed either.
        let has_stable_records = |id| logs(id).is_some_and(|log| log.last_stable > log.start);
        let never_commits =
            self.offsets.is_empty() && owners.keys().copied().any(has_stable_records);
        let each = owners.into_iter().map(|(id, members)| {
            let partition = self.lag_in(id, members, logs(id));
            let (cause, second_cause) = self.causes(&partition, never_commits);
            PartitionLag { cause, second_cause, ..partition }
        });
        GroupLag::new(self, each.collect())
    }

    fn lag_in<'a>(
        &self,
        id: &'a PartitionId,
        members: Vec<&'a Member>,
        log: Option<&'a LogOffsets>,
    ) -> PartitionLag<'a> {
        let position = self.offsets.get(id);
        let lag = log.and_then(|log| match position {
            Some(it) => Some(it.share_lag.unwrap_or(log.records_from(it.offset))),
            None if log.records_from(log.start) == 0 => Some(0),
            // A share partition starts where the group's config says, by default at the end.
            None if self.kind == GroupType::Share || self.error.is_some() => None,
            None => Some(log.records_from(log.start)),
        });
        let committed = position.map(|it| it.offset);
        PartitionLag { id, members, committed, log, lag, cause: None, second_cause: None }
    }

    fn causes(
        &self,
        partition: &PartitionLag<'_>,
        never_commits: bool,
    ) -> (Option<Cause>, Option<Cause>) {
        let Some(log) = partition.log else { return (Some(Cause::Unavailable), None) };
        let is_outside = |offset| !(log.start..=log.high_watermark).contains(&offset);
        if self.kind != GroupType::Share && partition.committed.is_some_and(is_outside) {
            return (Some(Cause::OutOfRange), None);
        } else if partition.lag == Some(0) || self.error.is_some() {
            return (None, None);
        }
        let transaction =
            self.transaction_cause(partition.committed, log).filter(|_| !never_commits);
        match (transaction, self.member_cause(partition)) {
            // The members have had nothing to commit.
            (Some(_), Some(Cause::NoCommit)) if log.last_stable <= log.start => (transaction, None),
            (Some(one), Some(other)) => (Some(one.min(other)), Some(one.max(other))),
            (one, other) => (one.or(other), None),
        }
    }

    fn member_cause(&self, partition: &PartitionLag<'_>) -> Option<Cause> {
        if !partition.members.is_empty() {
            partition.committed.is_none().then_some(Cause::NoCommit)
        } else if self.members.is_empty() {
            Some(Cause::NoMembers)
        } else if self.state == "Stable" {
            Some(Cause::Unassigned)
        } else {
            Some(Cause::Rebalancing)
        }
    }

    /// Brokers do not know a consumer's isolation level, so this goes by its position. A blocked
    /// consumer's commit can be short of the last stable offset by markers and aborted records.
    fn transaction_cause(&self, committed: Option<i64>, log: &LogOffsets) -> Option<Cause> {
        let (unstable, is_share) = (log.unstable_records(), self.kind == GroupType::Share);
        let distance_max = if is_share { 0 } else { unstable };
        match committed {
            _ if unstable == 0 => None,
            None => (!is_share).then_some(Cause::OpenTransaction),
            Some(it) if it > log.last_stable => None,
            Some(it) if log.last_stable.abs_diff(it) <= distance_max => {
                Some(Cause::OpenTransaction)
            }
            Some(_) => Some(Cause::TransactionAhead),
        }
    }
}
