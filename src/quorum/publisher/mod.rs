//! Publishes the committed metadata image and the partition placement to the data shards.

pub(crate) mod changes;
mod demotions;
mod history;
mod placement;

use std::sync::Arc;

use acl::Authorizer;
use base::{Duration, ExpiryGuard, Instant, LogLevels, NodeId, Offset, ShardId, Token, Uuid};
use io_api::{Effect, Effects};
use metadata::{Image, TopicChange};
use raft::Raft;
use recording::{Entry, Partition, Recorder};
use shard_messages::{Message, MoveNotice, Published, Request, ShardMove};

use crate::params::QuorumParams;
use changes::Event;
use demotions::Displaced;
use placement::ShardPlacer;

#[derive(Debug)]
pub(crate) struct Publisher {
    data_shards: u16,
    /// `None` until the node has caught up with the metadata log.
    image: Option<Arc<Image>>,
    authorizer: Authorizer,
    placer: ShardPlacer,
    displaced: Displaced,
    log_levels: Arc<LogLevels>,
    is_electing: bool,
    expiry: ExpiryGuard,
    recorder: Recorder,
    /// The leader of the quorum in the previous turn.
    leader: NodeId,
}

impl Publisher {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        Self {
            data_shards: params.data_shards,
            image: None,
            authorizer: params.authorizer(),
            placer: ShardPlacer::new(params.config.node_id, params.data_shards),
            displaced: Displaced::new(params.config.node_id),
            log_levels: Arc::clone(&params.log_levels),
            is_electing: false,
            expiry: ExpiryGuard::Off,
            recorder: params.recorder.clone(),
            leader: NodeId::NONE,
        }
    }

    pub(crate) fn image(&self) -> Option<&Image> {
        self.image.as_deref()
    }

    pub(crate) fn shared_image(&self) -> Option<Arc<Image>> {
        self.image.clone()
    }

    pub(crate) fn placement(&self) -> &shard_messages::Placement {
        self.placer.placement()
    }

    pub(crate) fn authorizer(&self) -> &Authorizer {
        &self.authorizer
    }

    pub(crate) fn has_published(&self, image: &Arc<Image>) -> bool {
        self.image.as_ref().is_some_and(|published| Arc::ptr_eq(published, image))
    }

    /// Takes one step of the history that precedes the first published image.
    pub(crate) fn replay(&mut self, before: &Image, image: &Image) {
        if self.displaced.follows(image) {
            self.displaced.update(image, &image.topics_changed_since(before));
        }
    }

    /// Adopts a committed image: logs what changed, and assigns new replicas to shards and to
    /// `directories`.
    pub(crate) fn update(&mut self, now: Instant, image: &Arc<Image>, directories: &[Uuid]) {
        self.authorizer.update(image.acls());
        let previous = self.image.replace(Arc::clone(image));
        let before = previous.clone().unwrap_or_default();
        let topics = image.topics_changed_since(&before);
        demotions::log_changes(&before, image);
        self.displaced.update(image, &topics);
        changes::between(previous.as_deref(), image, &topics).iter().for_each(Event::log);
        if previous.is_some() {
            let entries = history::between(now, &before, image, &topics);
            entries.into_iter().for_each(|entry| self.recorder.add(entry));
        }
        for change in &topics {
            if let TopicChange::Removed(topic) = change {
                self.placer.remove(topic, image.provenance().last_offset);
            }
        }
        for change in &topics {
            if let TopicChange::Added(topic) | TopicChange::Changed { new: topic, .. } = change {
                self.placer.place(image, topic);
            }
        }
        self.placer.choose_directories(image, &topics, directories);
    }

    /// `shard` has renamed the directories of all topics deleted up to `offset`. Returns whether
    /// the placement has changed.
    pub(crate) fn on_settled(&mut self, shard: ShardId, offset: Offset) -> bool {
        self.image.as_ref().is_some_and(|image| self.placer.settled(shard, offset, image))
    }

    /// Runs the moves of partitions between shards. Returns whether the placement has changed.
    pub(crate) fn on_move(
        &mut self,
        now: Instant,
        notice: &MoveNotice,
        effects: &mut Effects<Message>,
    ) -> bool {
        match *notice {
            MoveNotice::Propose(key, target) => {
                if let Some(change) = self.placer.start_move(key, target) {
                    let body = Request::ShardMove(Box::new(MoveNotice::Expect(change)));
                    effects.request(target, Message::Request { id: Token::NONE, body });
                }
            }
            MoveNotice::Adopted => {
                let ShardMove { key, source: ShardId(from), target: ShardId(to) } =
                    self.placer.on_adopted();
                let topic = self.image().and_then(|image| image.topic_name(key.topic));
                let partition = Partition::new(topic, key.partition);
                self.record(now, recording::Event::ShardMove { partition, from, to });
            }
            MoveNotice::Ended => self.placer.end_move(),
            _ => base::unexpected(notice),
        }
        matches!(notice, MoveNotice::Adopted)
    }

    /// Applies the log levels to the process. Returns whether they have changed.
    pub(crate) fn set_log_levels(
        &mut self,
        levels: &Arc<LogLevels>,
        effects: &mut Effects<Message>,
    ) -> bool {
        let is_new = !Arc::ptr_eq(&self.log_levels, levels);
        if is_new {
            self.log_levels = Arc::clone(levels);
            effects.push(Effect::SetLogLevels(Arc::clone(levels)));
        }
        is_new
    }

    /// Returns whether an election has begun or ended for this node.
    pub(crate) fn track_election(&mut self, now: Instant, raft: &Raft) -> bool {
        let leader = raft.election().leader;
        // A starting node only discovers the leader.
        if std::mem::replace(&mut self.leader, leader) != leader && self.image.is_some() {
            self.record(now, recording::Event::ControllerChange { leader: leader.0 });
        }
        let is_electing = !raft.has_live_leader() && raft.is_voter();
        std::mem::replace(&mut self.is_electing, is_electing) != is_electing
    }

    /// Returns whether it has changed.
    pub(crate) fn set_expiry(&mut self, guard: ExpiryGuard) -> bool {
        std::mem::replace(&mut self.expiry, guard) != guard
    }

    /// Adds a change of state to the flight recorder.
    pub(crate) fn record(&self, now: Instant, event: recording::Event) {
        self.recorder.add(Entry::new(now, Duration::ZERO, event));
    }

    /// Posts the current state to every data shard, once there is an image.
    pub(crate) fn post(
        &self,
        raft: &Raft,
        (broker_epoch, incarnation): (Option<i64>, Uuid),
        is_obsolete: bool,
        effects: &mut Effects<Message>,
    ) {
        let Some(image) = &self.image else { return };
        let published = Published {
            image: Arc::clone(image),
            authorizer: self.authorizer.clone(),
            placement: self.placer.placement().clone(),
            displaced: self.displaced.replicas(),
            kraft_version: raft.kraft_version(),
            leader: raft.election().leader,
            leader_epoch: raft.election().epoch,
            is_electing: self.is_electing,
            log_levels: Arc::clone(&self.log_levels),
            broker_epoch,
            incarnation,
            is_obsolete,
            expiry: self.expiry,
        };
        let published = Arc::new(published);
        for shard in 0..self.data_shards {
            let message = Message::Published(Arc::clone(&published));
            effects.push(Effect::Post { to: ShardId(shard), message });
        }
    }
}
