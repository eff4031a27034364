//! Admin clients: one creates the topics, the other moves leaders and upgrades the feature.

use base::PartitionIndex;
use bytes::Bytes;
use protocol::update_features_request::FeatureUpdateKey;
use protocol::{ErrorCode, FindCoordinatorRequest, UpdateFeaturesRequest};

use super::actor::{Actor, Call, Context, Next, Outcome, Phase, Progress, Target};
use super::requests::{OFFSETS_TOPIC, STATE_TOPIC};
use crate::cluster::checkers::transactions::{INPUT, OUTPUT};
use crate::cluster::limits::pick;
use crate::cluster::plan::{Plan, TRANSACTION_PARTITIONS, TRANSACTION_VERSION, TopicPlan};
use crate::cluster::requests::{self, CREATE_VERSION};
use crate::operations::frame;

const TOPICS: [&str; 4] = [INPUT, OUTPUT, OFFSETS_TOPIC, STATE_TOPIC];

/// Exits when the metadata has all topics.
#[derive(Debug)]
pub(super) struct Setup {
    broker: Target,
    topic: TopicPlan,
}

impl Setup {
    pub(super) fn new(plan: &Plan) -> Self {
        let topic = TopicPlan { partitions: TRANSACTION_PARTITIONS as usize, ..plan.topics[0] };
        Self { broker: Target::Node(plan.brokers()[0]), topic }
    }
}

impl Actor for Setup {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let find_coordinator = |key_type| {
            let request =
                FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
            Call::new(self.broker, 3, &request)
        };
        Next::Call(match TOPICS.into_iter().find(|name| cx.image.topic_id(name).is_none()) {
            None => return Next::Exit,
            Some(OFFSETS_TOPIC) => find_coordinator(0),
            Some(STATE_TOPIC) => find_coordinator(1),
            Some(name) => {
                // Small segments make transactions span several.
                let topic =
                    TopicPlan { segment_bytes: pick(cx.random, &[2_000, 1 << 30]), ..self.topic };
                Call::new(self.broker, CREATE_VERSION, &requests::create_topic(name, topic))
            }
        })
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

impl Actor for Operator {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase != Phase::Faults {
            return Next::Exit;
        }
        if cx.random.chance(70) {
            return Next::Sleep(cx.up_to_ms(800));
        }
        let target = Target::Node(pick(cx.random, &self.brokers));
        let level = cx.image.feature_level(TRANSACTION_VERSION);
        if level < 2 && cx.random.chance(20) {
            let update = FeatureUpdateKey {
                feature: TRANSACTION_VERSION.into(),
                max_version_level: level + 1,
                ..Default::default()
            };
            let request =
                UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
            return Next::Call(Call::new(target, 1, &request));
        }
        let topic = cx.image.topic_by_name(pick(cx.random, &TOPICS)).expect("setup created it");
        let index = cx.random.below(TRANSACTION_PARTITIONS as u64) as usize;
        let replicas = &topic.partition(PartitionIndex(index as i32)).expect("in range").replicas;
        let mut nodes: Vec<usize> = replicas.iter().map(|id| id.0 as usize - 1).collect();
        nodes.rotate_left(1);
        let frames = vec![
            frame(1, 0, &requests::reassign(&topic.name, index, &nodes)),
            frame(2, 2, &requests::elect_preferred(&topic.name, index)),
        ];
        Next::Call(Call { target, frames })
    }

    fn on_responses(&mut self, _: &mut Context<'_>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Continue)
    }
}
