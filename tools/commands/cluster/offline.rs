//! The replicas of partitions without a leader, for `cluster status` and `cluster elect`.

use base::{PartitionIndex, SortedMap};
use client::error::check;
use client::session::Route;
use client::{Result, requests};
use protocol::replica_logs::{Integrity, OfflinePartition, PARTITIONS_MAX, ReplicaState};

use crate::report::{Table, row};
use crate::session::{Metadata, Partition, Session};

const COLUMNS: &str = "topic partition broker log was_in_sync last_epoch? start_offset? end_offset \
     would_lose may_lose_more best";

/// The names of offline partitions by their ids.
pub(super) struct Offline(SortedMap<protocol::replica_logs::PartitionId, Partition>);

impl Offline {
    /// The replicated partitions that have no leader and that `is_selected` accepts.
    pub(super) fn find(metadata: &Metadata, is_selected: &dyn Fn(&Partition) -> bool) -> Self {
        let mut names = SortedMap::new();
        for (name, topic) in &metadata.topics {
            for it in topic.partitions.iter().filter(|it| it.leader_id < 0) {
                let partition = (name.clone(), it.partition_index);
                if it.replica_nodes.len() > 1 && is_selected(&partition) {
                    names.insert((topic.topic_id, PartitionIndex(partition.1)), partition);
                }
            }
        }
        Self(names)
    }

    /// A row for each replica. There is none if the controller runs Kafka or an earlier release.
    /// A failure is only a warning, because the commands work without these rows.
    pub(super) fn replicas(&self, session: &mut Session) -> Table {
        let mut table = Table::new("offline_replicas", COLUMNS);
        match self.describe(session) {
            Ok(all) => all.iter().for_each(|(name, it)| add_rows(&mut table, name, it)),
            Err(error) => {
                crate::terminal::note(&format!("Warning: cannot compare the replicas: {error}"));
            }
        }
        table
    }

    fn describe(&self, session: &mut Session) -> Result<SortedMap<&Partition, OfflinePartition>> {
        let mut all = SortedMap::new();
        for ids in Vec::from_iter(self.0.keys().copied()).chunks(PARTITIONS_MAX) {
            let mut request = requests::describe_quorum();
            OfflinePartition::write_request(ids, &mut request.unknown_tags);
            let described = session.query(Route::Any, &request, &|response| {
                check(response.error_code, &response.error_message)?;
                Ok(OfflinePartition::read(&response.unknown_tags))
            })?;
            let Some(described) = described else { break };
            all.extend(
                described.into_iter().filter_map(|it| Some((self.0.get(&it.partition)?, it))),
            );
        }
        Ok(all)
    }
}

fn add_rows(table: &mut Table, (topic, index): &Partition, partition: &OfflinePartition) {
    let logs = || partition.replicas.iter().filter_map(|(.., state)| state.log());
    let is_known = logs().count() == partition.replicas.len();
    for (id, was_in_sync, state) in &partition.replicas {
        let log = state.log();
        let known_loss = log.and_then(|log| logs().map(|other| other.truncated_by(log)).max());
        table.push(row![
            &**topic,
            *index,
            id.0,
            name_of(state),
            was_in_sync.then_some(true),
            log.and_then(|it| it.last_epoch()).map(|it| it.0),
            log.map(|it| it.start.0),
            log.map(|it| it.end.0),
            known_loss,
            known_loss.map(|_| !is_known),
            *id == partition.choice,
        ]);
    }
}

fn name_of(state: &ReplicaState) -> &'static str {
    match state {
        ReplicaState::Absent => "absent",
        ReplicaState::Loading => "loading",
        ReplicaState::Unreported => "unreported",
        ReplicaState::Reported(log) => match log.integrity {
            Integrity::Lost => "lost",
            _ if log.is_damaged => "damaged",
            Integrity::Unverified => "unverified",
            Integrity::Intact => "intact",
        },
    }
}
