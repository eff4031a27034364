//! Admin clients: one configures the share group, the other moves leaders and adds partitions.

use base::Duration;
use bytes::Bytes;
use metadata::{Resource, ResourceType};
use protocol::create_partitions_request::CreatePartitionsTopic;
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::{CreatePartitionsRequest, ErrorCode, IncrementalAlterConfigsRequest};

use super::auditor::Auditor;
use super::{Context, DEAD_LETTERS, Ledger, ORDERS, group_id};
use crate::cluster::actors::{
    Actor, Next, OFFSETS_TOPIC, Outcome, Phase, Pipeline, Progress, Target, move_leader,
};
use crate::cluster::checkers::ownership::GroupType;
use crate::cluster::limits::pick;

const SHARE_STATE_TOPIC: &str = "__share_group_state";
const PARTITIONS_MAX: usize = 6;
/// Time for every broker to learn of the settings, while there are no faults yet.
const PROPAGATION_TIME: Duration = Duration::from_secs(1);

/// Makes the share group start at the earliest offset, and sets its dead-letter topic.
#[derive(Debug)]
pub(super) struct ConfigureShareGroup {
    broker: usize,
    is_done: bool,
}

impl ConfigureShareGroup {
    pub(super) fn new(broker: usize) -> Self {
        Self { broker, is_done: false }
    }
}

impl Actor<Ledger> for ConfigureShareGroup {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let group = Resource::new(ResourceType::Group, group_id(GroupType::Share));
        let topic = Resource::topic(DEAD_LETTERS);
        let mut configs = vec![(&group, "share.auto.offset.reset", "earliest")];
        if cx.ledger.settings.has_dead_letters {
            configs.extend([
                (&topic, "errors.deadletterqueue.group.enable", "true"),
                (&group, "errors.deadletterqueue.topic.name", DEAD_LETTERS),
                (&group, "errors.deadletterqueue.copy.record.enable", "true"),
            ]);
        }
        configs.retain(|(resource, name, _)| cx.image.config(resource, name).is_none());
        let Some(&(resource, name, value)) = configs.first() else {
            let was_done = std::mem::replace(&mut self.is_done, true);
            return if was_done { Next::Exit } else { Next::Sleep(PROPAGATION_TIME) };
        };
        let (name, value) = (name.into(), Some(value.into()));
        let resources = vec![AlterConfigsResource {
            resource_type: resource.resource_type.code(),
            resource_name: (&*resource.name).into(),
            configs: vec![AlterableConfig { name, value, ..Default::default() }],
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        Next::Send(Pipeline::new(Target::Node(self.broker), 1, &request))
    }

    fn on_responses(&mut self, _: &mut Context<'_>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Retry(ErrorCode::NONE))
    }
}

/// A source of disturbances, so it does not matter whether each request succeeds.
#[derive(Debug)]
pub(super) struct Operator {
    brokers: Vec<usize>,
}

impl Operator {
    pub(super) fn new(brokers: Vec<usize>) -> Self {
        Self { brokers }
    }
}

impl Actor<Ledger> for Operator {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase != Phase::Faults {
            return Next::Exit;
        }
        if cx.random.chance(60) {
            if cx.random.chance(50) {
                cx.spawned.push((Duration::ZERO, Box::new(Auditor::of_offsets())));
            }
            return Next::Sleep(cx.up_to_ms(800));
        }
        let target = Target::Node(pick(cx.random, &self.brokers));
        let partitions = cx.image.topic_by_name(ORDERS).expect("the topic exists").partitions.len();
        if partitions < PARTITIONS_MAX && cx.random.chance(10) {
            let topics = vec![CreatePartitionsTopic {
                name: ORDERS.into(),
                count: partitions as i32 + 1,
                assignments: None,
                ..Default::default()
            }];
            let request =
                CreatePartitionsRequest { topics, timeout_ms: 3_000, ..Default::default() };
            return Next::Send(Pipeline::new(target, 3, &request));
        }
        let mut topics = vec![ORDERS, DEAD_LETTERS, OFFSETS_TOPIC, SHARE_STATE_TOPIC];
        topics.retain(|name| cx.image.topic_id(name).is_some());
        Next::Send(move_leader(cx, target, &topics))
    }

    fn on_responses(&mut self, _: &mut Context<'_>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Continue)
    }
}
