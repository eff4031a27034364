//! Admin requests that all workloads share: topic creation and leader moves.

use base::PartitionIndex;
use bytes::Bytes;
use protocol::{ErrorCode, FindCoordinatorRequest};

use super::actor::{Actor, Context, Next, Outcome, Pipeline, Progress, Target};
use crate::cluster::limits::pick;
use crate::cluster::plan::{Plan, TopicPlan, WORKLOAD_PARTITIONS};
use crate::cluster::requests::{self, CREATE_VERSION};
use crate::operations::frame;

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub(crate) const STATE_TOPIC: &str = "__transaction_state";

/// Implemented by the ledger of a workload.
pub(crate) trait Topics {
    /// The topics that [`Setup`] creates.
    const TOPICS: &[&str];
    /// Those whose batches can exceed a small segment.
    const LARGE_BATCH_TOPICS: &[&str] = &[];
    /// Those that need no `flush.messages` of their own to survive a power loss.
    const DEPENDENT_TOPICS: &[&str] = &[];
}

/// Exits when the metadata has all topics.
#[derive(Debug)]
pub(crate) struct Setup {
    broker: Target,
    topic: TopicPlan,
}

impl Setup {
    pub(crate) fn new(plan: &Plan) -> Self {
        let topic = TopicPlan { partitions: WORKLOAD_PARTITIONS as usize, ..plan.topics[0] };
        Self { broker: Target::Node(plan.brokers()[0]), topic }
    }
}

impl<L: Topics> Actor<L> for Setup {
    fn next(&mut self, cx: &mut Context<'_, L>) -> Next {
        let find_coordinator = |key_type| {
            let request =
                FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
            Pipeline::new(self.broker, 3, &request)
        };
        Next::Send(match L::TOPICS.iter().copied().find(|name| cx.image.topic_id(name).is_none()) {
            None => return Next::Exit,
            Some(OFFSETS_TOPIC) => find_coordinator(0),
            Some(STATE_TOPIC) => find_coordinator(1),
            Some(name) => {
                // Small segments make transactions span several.
                let small = if L::LARGE_BATCH_TOPICS.contains(&name) { 1 << 20 } else { 2_000 };
                let segment_bytes = pick(cx.random, &[small, 1 << 30]);
                let is_synced = self.topic.is_synced
                    && (!L::DEPENDENT_TOPICS.contains(&name) || cx.random.chance(30));
                let topic = TopicPlan { segment_bytes, is_synced, ..self.topic };
                Pipeline::new(self.broker, CREATE_VERSION, &requests::create_topic(name, topic))
            }
        })
    }

    fn on_responses(&mut self, _: &mut Context<'_, L>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Retry(ErrorCode::NONE))
    }
}

/// Makes the next replica the leader of a random partition of `topics`.
pub(crate) fn move_leader<L>(cx: &mut Context<'_, L>, target: Target, topics: &[&str]) -> Pipeline {
    let topic = cx.image.topic_by_name(pick(cx.random, topics)).expect("setup created the topic");
    let index = cx.random.below(WORKLOAD_PARTITIONS as u64) as usize;
    let replicas = &topic.partition(PartitionIndex(index as i32)).expect("in range").replicas;
    let mut nodes: Vec<usize> = replicas.iter().map(|id| id.0 as usize - 1).collect();
    nodes.rotate_left(1);
    let frames = vec![
        frame(1, 0, &requests::reassign(&topic.name, index, &nodes)),
        frame(2, 2, &requests::elect_preferred(&topic.name, index)),
    ];
    Pipeline { target, frames }
}
