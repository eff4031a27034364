//! Elects the leaders of replicated partitions that have none, by their replicas' logs (the unclean
//! recovery of KIP-966, decision 0082).

mod choice;
mod evidence;

use std::sync::Arc;

use base::{Duration, Instant, NodeId, Offset, PartitionIndex, SortedMap, SortedSet, millis};
use metadata::{Image, Partition, Topic, VersionedRecord};
use protocol::replica_logs::{LogReport, OfflinePartition, PartitionId, ReplicaState};
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, ElectLeadersRequest, ErrorCode};

use self::choice::{Choice, Replica, Standing};
use self::evidence::{Evidence, PartitionView, Registration};
use crate::elections::{
    ELECTIONS_PER_BATCH_MAX, LOGGED_ELECTIONS_MAX, UNCLEAN_ELECTION, UncleanChoices,
};
use crate::params::Params;
use crate::partition_change::{Election, PartitionChange};

#[derive(Debug, Default)]
struct Entry {
    evidence: Evidence,
    /// Since when an election has been possible, but has waited for more replicas.
    electable_since: Option<Instant>,
    /// Since when a running broker's report has been outstanding.
    loading_since: Option<Instant>,
}

/// An election that waits for more replicas until `due_at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DelayedElection {
    due_at: Instant,
    partition: PartitionId,
}

/// The active controller's state for these elections. A new controller collects it again.
#[derive(Debug)]
pub struct OfflinePartitions {
    activation: Offset,
    timeout: Duration,
    /// The image that the entries reflect.
    image: Image,
    /// The replicated partitions that are offline or below their minimum ISR.
    entries: SortedMap<PartitionId, Entry>,
    /// The brokers whose heartbeats have no reports.
    silent: SortedSet<Registration>,
    /// The partitions to decide now.
    due: SortedSet<PartitionId>,
    delayed: SortedSet<DelayedElection>,
}

impl OfflinePartitions {
    /// `activation` is the end offset of this controller's first records.
    pub fn new(params: &Params, activation: Offset) -> Self {
        Self {
            activation,
            timeout: millis(params.config.simple.corelane_unclean_recovery_timeout_ms),
            image: Image::default(),
            entries: SortedMap::new(),
            silent: SortedSet::new(),
            due: SortedSet::new(),
            delayed: SortedSet::new(),
        }
    }

    /// Takes the latest image. It must see the one before and the one after each request, because
    /// an ISR that has reached its minimum in between can have committed records.
    pub fn observe(&mut self, params: &Params, image: &Image) {
        if self.has_observed(image) {
            return;
        }
        let before = std::mem::replace(&mut self.image, image.clone());
        for (topic, changes) in image.partitions_changed_since(&before) {
            let min_isr = params.topic_settings(image, topic).min_isr();
            for (index, old, new) in changes {
                let id = (topic.id, index);
                let is_short =
                    new.replicas.len() > 1 && new.isr.len() < min_isr.min(new.replicas.len());
                let had_leader = old.is_none_or(|it| it.leader != NodeId::NONE);
                // An election starts the history again, because its leader may commit records.
                if !(new.awaits_log_reports() || (is_short && had_leader)) {
                    self.entries.remove(&id);
                    continue;
                }
                let evidence = &mut self.entries.entry(id).or_default().evidence;
                evidence.on_change(
                    PartitionView { image: &before, partition: old.unwrap_or(new) },
                    PartitionView { image, partition: new },
                );
                self.due.insert(id);
            }
        }
        let has_fewer_topics = image.topics().len() < before.topics().len();
        if has_fewer_topics
            || !image.brokers().changes_since(before.brokers()).is_empty()
            || !Arc::ptr_eq(image.stored_damage(), before.stored_damage())
        {
            self.silent
                .retain(|it| image.broker(it.broker).is_some_and(|now| now.epoch == it.epoch));
            self.reconsider();
        }
    }

    /// Decides every partition again, for example by a new `unclean.leader.election.enable`.
    pub fn reconsider(&mut self) {
        self.due = self.entries.keys().copied().collect();
    }

    /// Takes the reports of a heartbeat, unless it was rejected.
    pub fn on_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        if response.error_code != ErrorCode::NONE {
            return;
        }
        let from = Registration { broker: NodeId(request.broker_id), epoch: request.broker_epoch };
        let Some(reports) = LogReport::read(&request.unknown_tags) else {
            if self.silent.insert(from) {
                self.reconsider();
            }
            return;
        };
        LogReport::write_activation(self.activation, &mut response.unknown_tags);
        for LogReport { partition: id, leader_epoch, log } in reports {
            // The log of an earlier leader epoch can have grown or been truncated since.
            if let Some((_, partition)) = offline(&self.image, id)
                && partition.leader_epoch == leader_epoch
                && partition.has_replica(from.broker)
                && let Some(entry) = self.entries.get_mut(&id)
            {
                entry.evidence.on_report(from, log);
                self.due.insert(id);
            }
        }
    }

    /// When [`Self::poll`] has work.
    pub fn next_timer(&self, image: &Image) -> Option<Instant> {
        match self.due.is_empty() && self.has_observed(image) {
            true => self.delayed.first().map(|it| it.due_at),
            false => Some(Instant::ZERO),
        }
    }

    /// Decides one turn's partitions, and returns their records.
    pub fn poll(&mut self, now: Instant, params: &Params, image: &Image) -> Vec<VersionedRecord> {
        self.observe(params, image);
        let mut records = Vec::new();
        while self.delayed.first().is_some_and(|it| it.due_at <= now) {
            self.due.extend(self.delayed.pop_first().map(|it| it.partition));
        }
        for _ in 0..ELECTIONS_PER_BATCH_MAX.count(params.tuning) {
            let Some(id @ (topic, _)) = self.due.pop_first() else { break };
            if image.topic(topic).is_none() {
                self.entries.remove(&id);
            }
            records.extend(self.decide(now, params, id, records.len() < LOGGED_ELECTIONS_MAX));
        }
        records
    }

    /// The leaders that this request may elect uncleanly now.
    pub fn unclean_choices(&self, now: Instant, request: &ElectLeadersRequest) -> UncleanChoices {
        if request.election_type != UNCLEAN_ELECTION {
            return UncleanChoices::new();
        }
        let choice = |id: PartitionId| Some((id, self.unclean_choice(now, id)?));
        let Some(topics) = &request.topic_partitions else {
            return self.entries.keys().copied().filter_map(choice).collect();
        };
        let ids = topics.iter().flat_map(|it| {
            let topic = self.image.topic_id(&it.topic);
            it.partitions.iter().filter_map(move |index| Some((topic?, PartitionIndex(*index))))
        });
        ids.filter_map(choice).collect()
    }

    /// `None` if the partition is unknown, has a leader, or has only one replica.
    pub fn describe(&self, now: Instant, id: PartitionId) -> Option<OfflinePartition> {
        let replicas = self.replicas(id)?.into_iter();
        Some(OfflinePartition {
            partition: id,
            choice: self.unclean_choice(now, id).unwrap_or(NodeId::NONE),
            replicas: replicas.map(|it| (it.id, it.was_in_sync(), it.state)).collect(),
        })
    }

    fn has_observed(&self, image: &Image) -> bool {
        self.image.provenance() == image.provenance()
    }

    fn replicas(&self, id: PartitionId) -> Option<Vec<Replica>> {
        let (_, partition) = offline(&self.image, id)?;
        let view = PartitionView { image: &self.image, partition };
        Some(self.entries.get(&id)?.evidence.replicas(id, view, &self.silent))
    }

    fn decide(
        &mut self,
        now: Instant,
        params: &Params,
        id @ (_, index): PartitionId,
        is_logged: bool,
    ) -> Option<VersionedRecord> {
        let replicas = self.replicas(id)?;
        let ((topic, partition), entry) = (offline(&self.image, id)?, self.entries.get_mut(&id)?);
        let is_loading = replicas.iter().any(|it| it.state == ReplicaState::Loading);
        entry.loading_since = is_loading.then(|| entry.loading_since.unwrap_or(now));
        let mut change = PartitionChange::new(params, &self.image, topic, index, partition);
        // The changed partition is decided again.
        if let Some(lost) = entry.evidence.lost_candidate(partition) {
            change.disqualify(lost);
            return change.versioned();
        }
        let may_be_unclean = change.election == Election::Unclean;
        let choice = choice::choose(&replicas, may_be_unclean, self.timeout);
        entry.electable_since = choice.map(|_| entry.electable_since.unwrap_or(now));
        let choice = choice?;
        let due_at = entry.electable_since? + choice.delay;
        if now < due_at {
            self.delayed.insert(DelayedElection { due_at, partition: id });
            return None;
        }
        assert_promises(partition, &replicas, choice, may_be_unclean);
        let Choice { leader, is_complete, .. } = choice;
        // The return of an eligible leader replica is routine.
        if is_logged && !partition.elr.contains(&leader) {
            let ends = replicas.iter().map(|it| match it.state.log() {
                Some(log) => format!("{}:{}", it.id, log.end),
                None => format!("{}:unknown", it.id),
            });
            tracing::info!(
                partition = %format_args!("{}-{index}", topic.name), %leader, is_complete,
                end_offsets = %Vec::from_iter(ends).join(","),
                "electing the replica with the best log"
            );
        }
        change.election = Election::Chosen { leader, is_complete };
        change.versioned()
    }

    /// It waits for the reports of running brokers, unless there is nothing to compare.
    fn unclean_choice(&self, now: Instant, id: PartitionId) -> Option<NodeId> {
        let mut replicas = self.replicas(id)?;
        replicas.retain(|it| it.state != ReplicaState::Absent);
        if let [only] = &replicas[..] {
            return self.image.broker(only.id).filter(|it| it.is_active()).map(|it| it.id);
        }
        let is_overdue =
            self.entries.get(&id)?.loading_since.is_some_and(|it| it + self.timeout <= now);
        let is_known = is_overdue || replicas.iter().all(|it| it.state != ReplicaState::Loading);
        choice::best(&replicas).filter(|_| is_known).map(|it| it.id)
    }
}

/// Checks an automatic election against the metadata, whatever the brokers have reported.
fn assert_promises(partition: &Partition, all: &[Replica], choice: Choice, may_be_unclean: bool) {
    let is_listed = |it: &Replica| partition.isr.contains(&it.id) || partition.elr.contains(&it.id);
    assert!(
        all.iter().any(|it| it.id == choice.leader && it.is_ready()),
        "only an available replica is elected"
    );
    if choice.is_complete {
        assert!(
            all.iter().any(|it| is_listed(it) && it.is_ready()),
            "a clean election needs an available member of the ISR or the ELR"
        );
    } else if !may_be_unclean {
        let mut awaited =
            all.iter().filter(|it| is_listed(it) || partition.last_known_elr == [it.id]);
        assert!(
            awaited.all(|it| it.is_ready() || it.standing == Standing::Lost),
            "an election without proof waits for every replica that Kafka would wait for"
        );
    }
}

fn offline(image: &Image, (topic, index): PartitionId) -> Option<(&Topic, &Partition)> {
    let topic = image.topic(topic)?;
    Some((topic, topic.partition(index).filter(|it| it.awaits_log_reports())?))
}
