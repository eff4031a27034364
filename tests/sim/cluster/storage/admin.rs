//! Sends one admin request until the metadata or the response shows its effect.

use base::{Duration, Instant};
use bytes::Bytes;
use metadata::Resource;
use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::{
    AlterReplicaLogDirsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    ElectLeadersRequest, ErrorCode, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
};

use super::ledger::Ledger;
use super::script::{Admin, BROKERS, Settings, TOPICS, node_id, nodes};
use super::{Context, DIRECTORIES, storage_errors, tiering};
use crate::cluster::actors::{
    Actor, Next, Outcome, Phase, Pipeline, Progress, STATE_TOPIC, Target, leader, only,
};
use crate::cluster::limits::pick;
use crate::cluster::requests;
use crate::coverage::Event;
use crate::operations::decode_response;
use crate::violation::ensure;

const VERSION: i16 = 1;
pub(crate) const UNCLEAN_ELECTION: i8 = 1;
const TRANSACTION_COORDINATOR: i8 = 1;
const TIMEOUT_MS: i32 = 500;
/// How long a request can still take effect after its client has given up.
const LATE_EFFECT: Duration = Duration::from_secs(2);
const THROTTLED_RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

#[derive(Debug)]
pub(super) struct AdminClient {
    topic: usize,
    request: Admin,
    deadline: Instant,
    /// For the requests whose effect is not in the metadata.
    is_accepted: bool,
    /// The index of the DeleteRecords request in flight in `Policy::deletions`.
    deletion: usize,
}

impl Actor<Ledger> for AdminClient {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let is_done = self.is_done(cx.ledger);
        if is_done || cx.now >= self.deadline || cx.phase == Phase::Shutdown {
            cx.ledger.admins_running -= 1;
            cx.ledger.admins_failed += usize::from(!is_done);
            self.on_exit(cx, is_done);
            return Next::Exit;
        }
        self.pipeline(cx).map_or(Next::Sleep(Duration::from_millis(20)), Next::Send)
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let topic = &mut cx.ledger.topics[self.topic];
        match &self.request {
            Admin::Alter(settings) => {
                let response =
                    decode_response::<IncrementalAlterConfigsRequest>(&responses[0], VERSION)?;
                let result = only(&response.responses)?;
                ensure(result.error_code != ErrorCode::INVALID_CONFIG, || format!("{result:?}"))?;
                let changes_policy = settings.iter().any(|(name, _)| *name == "cleanup.policy");
                if changes_policy && result.error_code == ErrorCode::NONE {
                    topic.events.insert(Event::PolicyChange);
                }
            }
            Admin::Move(..) => {
                let response =
                    decode_response::<AlterReplicaLogDirsRequest>(&responses[0], VERSION)?;
                let code = only(&only(&response.results)?.partitions)?.error_code;
                storage_errors::check(cx, code, None)?;
                self.is_accepted = code == ErrorCode::NONE;
            }
            Admin::DeleteRecords(offset) => {
                let response = decode_response::<DeleteRecordsRequest>(&responses[0], VERSION)?;
                let result = only(&only(&response.topics)?.partitions)?;
                topic.policy.deletions[self.deletion].1 = cx.now;
                self.is_accepted = result.error_code == ErrorCode::NONE;
                if self.is_accepted {
                    ensure(result.low_watermark >= *offset, || {
                        format!("wrong log start: {result:?}")
                    })?;
                    let below = &mut topic.policy.deletions[self.deletion].0;
                    *below = result.low_watermark.min(*below);
                    topic.events.extend((*below > 0).then_some(Event::DeleteRecords));
                    cx.ledger.counts.start_advances += 1;
                } else if !result.error_code.is_retriable() {
                    topic.policy.deletions[self.deletion].0 = 0;
                    self.deadline = cx.now;
                }
                storage_errors::check(cx, result.error_code, None)?;
            }
            _ => {}
        }
        let is_over = self.is_done(cx.ledger) || cx.now >= self.deadline;
        Ok(if is_over { Progress::Continue } else { Progress::Retry(ErrorCode::NONE) })
    }

    fn on_timeout(&mut self, cx: &mut Context<'_>) {
        if matches!(self.request, Admin::DeleteRecords(_)) {
            cx.ledger.topics[self.topic].policy.deletions[self.deletion].1 = cx.now + LATE_EFFECT;
        }
    }
}

impl AdminClient {
    pub(super) fn new(topic: usize, request: Admin, deadline: Instant) -> Self {
        Self { topic, request, deadline, is_accepted: false, deletion: 0 }
    }

    /// Limits what the request, or an earlier one that it has undone, can still cause.
    fn on_exit(&self, cx: &mut Context<'_>, is_done: bool) {
        let (topic, end) = (&mut cx.ledger.topics[self.topic], cx.now + LATE_EFFECT);
        match &self.request {
            Admin::ElectUnclean => topic.elects_uncleanly_until = end,
            Admin::Alter(settings)
                if is_done && settings.contains(&(tiering::ENABLE, "true".to_owned())) =>
            {
                topic.policy.untiered_until = topic.policy.untiered_until.map(|it| it.min(end));
            }
            _ => {}
        }
    }

    fn is_done(&self, ledger: &Ledger) -> bool {
        let partition = ledger.partition(self.topic);
        match &self.request {
            Admin::Create(..) => partition.is_some(),
            Admin::Delete => partition.is_none(),
            Admin::Alter(settings) => settings
                .iter()
                .all(|(name, value)| setting(ledger, self.topic, name) == Some(value)),
            Admin::Reassign(replicas) => partition.is_some_and(|it| {
                nodes(&it.replicas) == *replicas && it.leader == node_id(replicas[0])
            }),
            Admin::Throttle(rate) => throttle(ledger) == Some(*rate),
            Admin::ElectUnclean => partition.is_some_and(|it| it.leader.0 >= 0),
            Admin::Move(..) | Admin::DeleteRecords(_) => self.is_accepted,
        }
    }

    fn pipeline(&mut self, cx: &mut Context<'_>) -> Option<Pipeline> {
        let (name, any) = (TOPICS[self.topic], any_broker(cx)?);
        cx.ledger.counts.requests += 1;
        if let Admin::Create(_, settings) | Admin::Alter(settings) = &self.request {
            cx.ledger.on_settings_sent(self.topic, settings);
        }
        Some(match &self.request {
            Admin::Create(replicas, settings) => {
                Pipeline::new(any, 5, &create(name, replicas, settings))
            }
            Admin::Delete => {
                let (topic_names, timeout_ms) = (vec![name.into()], TIMEOUT_MS);
                let request = DeleteTopicsRequest { topic_names, timeout_ms, ..Default::default() };
                Pipeline::new(any, 5, &request)
            }
            Admin::Alter(settings) => {
                Pipeline::new(any, VERSION, &alter(&[(Resource::topic(name), settings)]))
            }
            Admin::Throttle(rate) => {
                let replicas = THROTTLED_REPLICAS.map(|it| (it, "*".to_owned()));
                let rates = THROTTLED_RATES.map(|it| (it, rate.to_string()));
                let changes =
                    [(Resource::topic(name), &replicas[..]), (Resource::all_brokers(), &rates)];
                Pipeline::new(any, VERSION, &alter(&changes))
            }
            Admin::Reassign(replicas) => {
                let partition = cx.ledger.partition(self.topic)?;
                match nodes(&partition.replicas) == *replicas {
                    true => Pipeline::new(any, VERSION, &requests::elect_preferred(name, 0)),
                    false => Pipeline::new(any, 0, &requests::reassign(name, 0, replicas)),
                }
            }
            Admin::ElectUnclean => {
                cx.ledger.topics[self.topic].elects_uncleanly_until = Instant::FAR_FUTURE;
                let preferred = requests::elect_preferred(name, 0);
                let request = ElectLeadersRequest { election_type: UNCLEAN_ELECTION, ..preferred };
                Pipeline::new(any, VERSION, &request)
            }
            Admin::Move(node, directory) => {
                Pipeline::new(Target::Node(*node), VERSION, &move_to(name, DIRECTORIES[*directory]))
            }
            Admin::DeleteRecords(offset) => {
                let leader = Target::Node(leader(cx.image, (name, 0))?);
                let deletions = &mut cx.ledger.topics[self.topic].policy.deletions;
                self.deletion = deletions.len();
                deletions.push((if *offset < 0 { i64::MAX } else { *offset }, Instant::FAR_FUTURE));
                Pipeline::new(leader, VERSION, &delete_records(name, *offset))
            }
        })
    }
}

/// Makes a broker create the topic of the transaction coordinators.
#[derive(Debug)]
pub(super) struct CoordinatorLookup;

impl Actor<Ledger> for CoordinatorLookup {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let key_type = TRANSACTION_COORDINATOR;
        let request = FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
        match cx.image.topic_id(STATE_TOPIC) {
            Some(_) => Next::Exit,
            None => Next::Send(Pipeline::new(Target::Node(0), 3, &request)),
        }
    }

    fn on_responses(&mut self, _: &mut Context<'_>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Retry(ErrorCode::NONE))
    }
}

pub(super) fn setting<'a>(ledger: &'a Ledger, topic: usize, name: &str) -> Option<&'a str> {
    ledger.image.config(&Resource::topic(TOPICS[topic]), name).map(|value| &**value)
}

/// The throttled rate in bytes per second.
pub(super) fn throttle(ledger: &Ledger) -> Option<u32> {
    ledger.image.config(&Resource::all_brokers(), THROTTLED_RATES[0])?.parse().ok()
}

fn any_broker(cx: &mut Context<'_>) -> Option<Target> {
    let is_alive = |node: &usize| cx.image.broker(node_id(*node)).is_some_and(|it| !it.fenced);
    let alive: Vec<usize> = (0..BROKERS).filter(is_alive).collect();
    (!alive.is_empty()).then(|| Target::Node(pick(cx.random, &alive)))
}

pub(super) fn create(name: &str, replicas: &[usize], settings: &Settings) -> CreateTopicsRequest {
    let broker_ids = replicas.iter().map(|node| node_id(*node).0).collect();
    let configs = settings.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some(value.as_str().into()),
        ..Default::default()
    });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { broker_ids, ..Default::default() }],
        configs: configs.collect(),
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() }
}

pub(crate) fn alter(changes: &[(Resource, &[(&str, String)])]) -> IncrementalAlterConfigsRequest {
    let config = |(name, value): &(&str, String)| AlterableConfig {
        name: (*name).into(),
        value: Some(value.as_str().into()),
        ..Default::default()
    };
    let resources = changes.iter().map(|(resource, settings)| AlterConfigsResource {
        resource_type: resource.resource_type.code(),
        resource_name: (&*resource.name).into(),
        configs: settings.iter().map(config).collect(),
        ..Default::default()
    });
    IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() }
}

fn move_to(name: &str, directory: &str) -> AlterReplicaLogDirsRequest {
    let (name, partitions) = (name.into(), vec![0]);
    let topics = vec![AlterReplicaLogDirTopic { name, partitions, ..Default::default() }];
    let dirs = vec![AlterReplicaLogDir { path: directory.into(), topics, ..Default::default() }];
    AlterReplicaLogDirsRequest { dirs, ..Default::default() }
}

pub(crate) fn delete_records(name: &str, offset: i64) -> DeleteRecordsRequest {
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: name.into(), partitions, ..Default::default() }];
    DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() }
}
