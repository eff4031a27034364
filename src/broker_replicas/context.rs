//! What every component of a data shard gets while it handles one event.

use std::cell::Cell;

use base::{ExpiryGuard, Now, PartitionIndex, ShardId, Token, TopicId};
use io_api::{Effect, Effects};
use metadata::{Image, Topic};
use protocol::ErrorCode;
use shard_messages::{Message, MoveNotice, PartitionKey, Published, QuorumRequest, Reply, Request};

use crate::files::PendingFileSteps;
use crate::mail::{Mail, Requester};
use crate::setup::Setup;

/// The time, the shard's outputs, and read-only facts about the node. It gives no access to any
/// component's state.
pub struct Context<'a> {
    pub now: Now,
    pub effects: &'a mut Effects<Message>,
    pub mail: &'a mut Mail,
    pub files: &'a mut PendingFileSteps,
    pub setup: &'a Setup,
    /// The latest metadata and placement; `None` until the metadata log is loaded.
    pub view: Option<&'a Published>,
    /// The image of `view`.
    pub image: Option<&'a Image>,
    /// The topic that was found last. Requests list their partitions by topic.
    pub last_topic: Cell<Option<&'a Topic>>,
}

impl<'a> Context<'a> {
    /// Lends this context for a shorter lifetime.
    pub fn reborrow(&mut self) -> Context<'_> {
        let last_topic = Cell::new(None);
        Context { effects: self.effects, mail: self.mail, files: self.files, last_topic, ..*self }
    }

    /// What must confirm [`Self::now`] before anything is deleted because of its age.
    pub fn expiry_guard(&self) -> ExpiryGuard {
        self.view.map(|view| view.expiry).unwrap_or_default()
    }

    /// Sends a request to a shard, which may be this one.
    #[inline]
    pub fn request(&mut self, to: ShardId, id: Token, body: Request) {
        self.mail.request(self.effects, to, id, body);
    }

    /// Sends the quorum shard a request that belongs to no client request.
    pub fn request_quorum(&mut self, request: QuorumRequest) {
        self.request(self.setup.quorum, Token::NONE, Request::Quorum(Box::new(request)));
    }

    /// Sends a notification about the balance between the shards.
    pub fn notify_move(&mut self, to: ShardId, notice: MoveNotice) {
        self.request(to, Token::NONE, Request::ShardMove(Box::new(notice)));
    }

    #[inline]
    pub fn reply(&mut self, requester: Requester, body: Reply) {
        self.mail.reply(self.effects, requester.shard, requester.id, body);
    }

    /// Ends the process with an error message for the operator.
    pub fn fail(&mut self, message: String) {
        self.effects.push(Effect::Fail { message });
    }

    /// The key and the owning shard of a local replica.
    pub fn locate(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(PartitionKey, ShardId), ErrorCode> {
        let topic = self.topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        self.locate_by_id(topic.id, partition)
    }

    /// [`Context::locate`] by topic id.
    pub fn locate_by_id(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(PartitionKey, ShardId), ErrorCode> {
        let view = self.view.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let topic = self.topic(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        view.locate(self.setup.node, topic, partition)
    }

    pub fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.topic(id).map(|topic| &*topic.name)
    }

    pub fn topic_by_name(&self, name: &str) -> Option<&'a Topic> {
        if self.last_topic.get().is_none_or(|it| *it.name != *name) {
            self.last_topic.set(Some(self.image?.topic_by_name(name)?));
        }
        self.last_topic.get()
    }

    fn topic(&self, id: TopicId) -> Option<&'a Topic> {
        if self.last_topic.get().is_none_or(|it| it.id != id) {
            self.last_topic.set(Some(self.image?.topic(id)?));
        }
        self.last_topic.get()
    }

    /// The partitions of a topic that this broker leads.
    pub fn led_partitions(&self, topic: &str) -> impl Iterator<Item = PartitionIndex> {
        let topic = self.image.and_then(|image| image.topic_by_name(topic));
        let partitions = topic.into_iter().flat_map(|topic| topic.partitions.iter());
        partitions.filter(|(_, it)| it.leader == self.setup.node).map(|(index, _)| *index)
    }

    /// The number of partitions of a topic; 0 if it does not exist.
    pub fn partition_count(&self, topic: &str) -> i32 {
        self.topic_by_name(topic)
            .map_or(0, |topic| i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))
    }
}
