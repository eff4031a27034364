//! The causes of a group's lag, summarised for an operator.

use base::SortedMap;

use crate::lag::{Cause, GroupLag, PartitionLag};
use crate::model::{Group, GroupType, Transaction};

/// A healthy transactional producer nearly always has a transaction open, but a younger one.
const ROUTINE_AGE_MS_MAX: i64 = 5_000;

/// The partitions of a group that have one cause, and one blocking producer, in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding<'t> {
    /// The cause.
    pub cause: Cause,
    /// The number of partitions.
    pub partitions: usize,
    /// Their lag. For an open transaction, only the part beyond the last stable offset.
    pub records: u64,
    /// The producer of the blocking transaction.
    pub producer_id: Option<i64>,
    /// That transaction, if a coordinator reports it.
    pub transaction: Option<&'t Transaction>,
    /// Whether the cause is a transaction that has ended or is only a few seconds old.
    pub is_routine: bool,
    /// The explanation, in full sentences. Control characters are escaped.
    pub message: String,
}

impl GroupLag<'_> {
    /// Explains the lag, most specific cause first. `transaction_of` takes a producer id.
    pub fn findings<'t>(
        &self,
        transaction_of: impl Fn(i64) -> Option<&'t Transaction>,
        now_ms: i64,
    ) -> Vec<Finding<'t>> {
        let mut by_cause = SortedMap::<_, Vec<&PartitionLag<'_>>>::new();
        for partition in &self.partitions {
            let producer = partition.log.and_then(|log| log.open.first()).map(|it| it.producer_id);
            for cause in partition.causes() {
                let producer = producer.filter(|_| cause.is_transaction());
                by_cause.entry((cause, producer)).or_default().push(partition);
            }
        }
        let findings = by_cause.into_iter().map(|((cause, producer_id), partitions)| {
            // A hanging transaction's producer may have begun another one elsewhere.
            let transaction = producer_id.and_then(&transaction_of).filter(|transaction| {
                partitions.iter().any(|it| transaction.partitions.binary_search(it.id).is_ok())
            });
            let is_blocked = cause.is_transaction();
            let records = partitions.iter().filter_map(|it| match is_blocked {
                true => Some(it.log?.unstable_records()),
                false => it.lag,
            });
            let producer = partitions[0].log.and_then(|log| log.open.first());
            // The producer chooses the timestamp, so one in the future is no sign of activity.
            let idle_ms =
                producer.map(|it| now_ms.saturating_sub(it.last_timestamp_ms).saturating_abs());
            // If the leaders list no producer, the transaction has ended in the meantime.
            let is_listed = partitions.iter().filter_map(|it| it.log).all(|it| !it.is_open_unknown);
            let age_ms = transaction.and_then(|it| it.age_ms(now_ms)).or(idle_ms);
            let finding = Finding {
                cause,
                partitions: partitions.len(),
                records: records.fold(0, u64::saturating_add),
                producer_id,
                transaction,
                is_routine: is_blocked && age_ms.map_or(is_listed, |age| age < ROUTINE_AGE_MS_MAX),
                message: String::new(),
            };
            Finding { message: finding.explain(self.group, now_ms), ..finding }
        });
        findings.collect()
    }
}

impl Finding<'_> {
    fn explain(&self, group: &Group, now_ms: i64) -> String {
        let partitions = counted(self.partitions as u64, "partition");
        let records = format!("{} in {partitions}", counted(self.records, "record"));
        match self.cause {
            Cause::OpenTransaction => self.explain_transaction(&records, now_ms),
            Cause::TransactionAhead => format!(
                "{} The group's commit is further back: such consumers will stop there, or have \
                 stopped already if the records in between are aborted.",
                self.explain_transaction(&records, now_ms)
            ),
            Cause::Unavailable => {
                format!("No leader reported the offsets of {partitions}, so that lag is unknown.")
            }
            Cause::OutOfRange => format!(
                "The committed offset is outside the log in {partitions}. A consumer that resumes \
                 there follows its auto.offset.reset."
            ),
            Cause::Rebalancing => {
                let state = group.state.escape_debug();
                format!("No member is assigned to {records} while the group is {state}.")
            }
            Cause::NoMembers => format!("The group has no members to read {records}."),
            Cause::Unassigned => {
                format!("No member is assigned to {records}. Check the members' subscriptions.")
            }
            Cause::NoCommit if group.kind == GroupType::Share => {
                format!("No start offset is stored yet for {partitions}, so that lag is unknown.")
            }
            Cause::NoCommit => format!(
                "The members have committed no offset for {records}. That lag counts from the \
                 start of the log."
            ),
        }
    }

    fn explain_transaction(&self, records: &str, now_ms: i64) -> String {
        let effect = format!("holds back {records} from read_committed consumers");
        match (self.transaction, self.producer_id) {
            (Some(it), _) => format!(
                "Transaction {:?} {effect}. It has been open for {}, and its timeout is {}.",
                it.id,
                duration(it.age_ms(now_ms).unwrap_or(0)),
                duration(it.timeout_ms.into()),
            ),
            (None, Some(producer)) => format!(
                "A transaction of producer {producer} {effect}. No coordinator reported it. If \
                 that persists while all brokers respond, it is hanging and must be aborted."
            ),
            (None, None) => format!("An open transaction of unknown age {effect}."),
        }
    }
}

fn duration(ms: i64) -> String {
    match (ms / 60_000, ms / 1000 % 60) {
        (0, seconds) => format!("{seconds} s"),
        (minutes, 0) => format!("{minutes} min"),
        (minutes, seconds) => format!("{minutes} min {seconds} s"),
    }
}

pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
