//! Moves random partitions between the shards of a node. A simulated workload is too light for the
//! node to decide on a move, so this proposes them to its quorum shard, as its primary shard would.

use std::cell::RefCell;
use std::rc::Rc;

use base::{Duration, Instant, Now, Random, ShardId, Token};
use io_api::{Effect, Effects, Event, Machine, SocketId};
use shard_messages::{Message, MoveNotice, PartitionKey, Published, Request};

/// What a node's quorum shard has published last.
pub(crate) type LatestView = Rc<RefCell<Option<Published>>>;

/// One of this many seconds has no proposals. A follower learns new offsets without records only at
/// the end of a long poll, which moves in quick succession would always interrupt.
const SECONDS_PER_REST: u64 = 8;

/// A quorum shard, with the source of its proposals.
pub(crate) struct Proposer {
    pub(crate) quorum: Box<dyn Machine<Message = Message>>,
    pub(crate) view: LatestView,
    pub(crate) data_shards: u16,
    /// The least time between two proposals. Without it there are none.
    pub(crate) interval: Option<Duration>,
    pub(crate) next_at: Instant,
    pub(crate) random: Random,
}

impl Proposer {
    fn draw(&mut self) -> Option<MoveNotice> {
        let view = self.view.borrow();
        let Published { image, placement, .. } = view.as_ref()?;
        let keys = image.topics().values().flat_map(|topic| {
            topic.partitions.keys().map(|&partition| PartitionKey { topic: topic.id, partition })
        });
        let (internal, others): (Vec<_>, Vec<_>) =
            keys.filter(|key| placement.owner(*key).is_some()).partition(|key| {
                image.topic_name(key.topic).is_some_and(|it| metadata::is_internal_topic(it))
            });
        // The shards must refuse to move a coordinator's partition.
        let keys = if self.random.chance(10) { internal } else { others };
        let key =
            (!keys.is_empty()).then(|| keys[self.random.below(keys.len() as u64) as usize])?;
        let target = ShardId(self.random.below(self.data_shards.into()) as u16);
        Some(MoveNotice::Propose(key, target))
    }
}

impl Machine for Proposer {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        self.quorum.step(now, event, effects);
        let rests =
            now.mono.since(Instant::ZERO).as_secs() % SECONDS_PER_REST == SECONDS_PER_REST - 1;
        if let Some(interval) = self.interval.filter(|_| self.next_at <= now.mono && !rests)
            && let Some(notice) = self.draw()
        {
            self.next_at = now.mono + interval;
            let message =
                Message::Request { id: Token::NONE, body: Request::ShardMove(Box::new(notice)) };
            self.quorum.step(now, Event::Mesh { from: ShardId(0), message }, effects);
        }
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.quorum.end_of_turn(now, effects);
        let mut posted = effects.as_slice().iter().rev().filter_map(|effect| match effect {
            Effect::Post { message: Message::Published(view), .. } => Some(&**view),
            _ => None,
        });
        if let Some(view) = posted.next() {
            self.view.replace(Some(view.clone()));
        }
    }

    fn receive_window(&self, socket: SocketId) -> usize {
        self.quorum.receive_window(socket)
    }

    fn held(&self) -> Vec<(&'static str, u64)> {
        self.quorum.held()
    }
}
