//! The machine, and the way from what is proposed to what is published.

use std::sync::Arc;

use api::{Effect, Effects, Event, Machine, SocketId};
use base::{Instant, NodeId, Now, Offset, ShardId};
use bytes::Bytes;
use controller::ApiError;
use intercom::{Message, Published, QuorumReply, QuorumRequest, Reply, Request};
use metadata::{Answerer, Batch, TopicChange, VersionedRecord};
use network::{PeerError, PeerResponse};
use protocol::{ApiKey, ApiVersionsRequest, ErrorCode, RequestFrame};
use raft::Output;
use raft::snapshot::Snapshot;

use crate::apis;
use crate::refusals::refusal;
use crate::replay;
use crate::requests;
use crate::shard::{Asker, BrokerState, Pending, Quorum, QuorumParams, Stage, Waiting};
use crate::store::StoreEvent;
use crate::wire;

impl Quorum {
    /// The quorum shard of a node whose directory was formatted.
    pub fn new(params: QuorumParams) -> Self {
        Self::with_apis(params, apis::taken())
    }

    /// Appends the records of a proposal as one batch and applies them at once. Returns the offset
    /// below which everything must be committed before its answer may leave.
    pub(crate) fn propose(&mut self, now: Now, records: &[VersionedRecord]) -> Offset {
        self.write_own(now);
        if records.is_empty() {
            // The answer is based on what was applied before, committed or not.
            return self.timeline.end_offset();
        }
        let encode = |record: &VersionedRecord| {
            record.encode().expect("the controller writes what its version can carry")
        };
        let values: Vec<Bytes> = records.iter().map(encode).collect();
        let appended = self.raft.append(now, &values, &mut self.outputs);
        let base_offset = appended.expect("proposals are made by the leader only");
        let batch = Batch {
            base_offset,
            epoch: self.raft.election().epoch.0,
            timestamp_ms: now.wall_ms,
            records,
        };
        self.timeline.apply(&batch).expect("the controller proposes what can be replayed");
        // What else became possible by that is done later.
        for batch in self.take_appended() {
            self.store.append(now, &batch);
        }
        self.timeline.end_offset()
    }

    /// Writes what the replica has put into the log by itself, which what follows comes behind: a
    /// request may have raised the version of the quorum.
    fn write_own(&mut self, now: Now) {
        for batch in self.take_appended() {
            replay::apply(&mut self.timeline, &batch).expect("it has no records of the cluster");
            self.store.append(now, &batch);
        }
    }

    /// What the replica has appended and nobody has written yet.
    fn take_appended(&mut self) -> Vec<records::Batch> {
        let appended = self.outputs.extract_if(.., |output| matches!(output, Output::Append(_)));
        let batch = |output| match output {
            Output::Append(batch) => batch,
            other => unreachable!("only batches are taken, not {other:?}"),
        };
        appended.map(batch).collect()
    }

    /// Whether an answer still waits for its commit.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn close_store(&mut self, now: Now, effects: &mut Effects<Message>) {
        let is_controller = self.params.config.roles.controller;
        let committed = self.raft.high_watermark().filter(|_| is_controller);
        self.store.close(now, committed.unwrap_or(Offset(0)), effects);
        self.take_store_events(now, effects);
    }

    pub(crate) fn fail(&mut self, sentence: String, effects: &mut Effects<Message>) {
        if !matches!(self.stage, Stage::Over) {
            self.stage = Stage::Over;
            effects.push(Effect::Fail { sentence });
        }
    }

    pub(crate) fn commit(
        &mut self,
        now: Now,
        high_watermark: Offset,
        effects: &mut Effects<Message>,
    ) {
        self.timeline.commit(high_watermark);
        let may_tell = match self.stage {
            Stage::Leading { activated } => high_watermark >= activated,
            Stage::Following => self.raft.has_caught_up(),
            _ => false,
        };
        if !may_tell {
            return;
        }
        self.publish(effects);
        while self.pending.front().is_some_and(|pending| pending.offset <= high_watermark) {
            let Pending { waiting, answer, .. } = self.pending.pop_front().expect("it was seen");
            self.reply(now, waiting.from, QuorumReply::Api(answer), effects);
        }
    }

    pub(crate) fn reply(
        &mut self,
        now: Now,
        to: Asker,
        reply: QuorumReply,
        effects: &mut Effects<Message>,
    ) {
        match (to, reply) {
            (Asker::Shard { shard, id }, reply) => {
                let body = Reply::Quorum(Box::new(reply));
                effects.reply(shard, Message::Reply { id, body });
            }
            (Asker::Client(call), QuorumReply::Api(Ok(frame))) => {
                self.clients.answer(now, call, frame)
            }
            (Asker::Client(call), QuorumReply::Api(Err(sentence))) => {
                self.clients.refuse(now, call, &sentence, effects);
            }
            (Asker::Own { errand, api_key, version }, QuorumReply::Api(answer)) => {
                let answer = answer.map_err(|_| PeerError::Disconnected);
                let answer = answer.map(|frame| {
                    let answer = PeerResponse::of_frame(api_key, version, &frame);
                    answer.expect("it was written just now")
                });
                self.errand_done(now, errand, answer, effects);
            }
            (to, reply) => unreachable!("{to:?} was answered by {reply:?}"),
        }
    }

    /// Starts the requests that have come in by the controller's listeners.
    fn take_requests(&mut self, now: Now, effects: &mut Effects<Message>) {
        while let Some((call, frame)) = self.clients.next_request(now, effects) {
            match frame.api_key.expect("the server admits only known APIs") {
                ApiKey::ApiVersions => {
                    if let Ok(ApiVersionsRequest { client_software_name, .. }) = frame.body() {
                        self.clients.introduce(call, &client_software_name);
                    }
                    match self.api_versions(&frame) {
                        Ok(response) => self.clients.answer(now, call, response),
                        Err(sentence) => self.clients.refuse(now, call, &sentence, effects),
                    }
                }
                // Not every feature that the cluster has agreed on is whole here.
                key if apis::is_of_nodes(key) && self.clients.is_of_stranger(call) => {
                    let sentence = format!(
                        "{key} of a node of Apache Kafka, and one cluster cannot have nodes of \
                         both yet"
                    );
                    self.clients.refuse(now, call, &sentence, effects);
                }
                key if wire::APIS.contains(&key) => {
                    self.serve_replica(now, Asker::Client(call), frame, effects);
                }
                _ if self.leads() => {
                    self.clients.hold(call);
                    let address = self.clients.address_of(call);
                    let request = Box::new(QuorumRequest::Api(frame, address));
                    let from = Asker::Client(call);
                    self.queue.push(Waiting { from, request, since: now.mono });
                }
                _ => self.answer_alone(now, Asker::Client(call), &frame, effects),
            }
        }
    }

    /// Answers without the active controller: what every node can say and do for itself, and for
    /// the rest who leads. Whoever wants more comes again to that one.
    pub(crate) fn answer_alone(
        &mut self,
        now: Now,
        from: Asker,
        frame: &RequestFrame,
        effects: &mut Effects<Message>,
    ) {
        let answer = match frame.api_key {
            Some(
                ApiKey::DescribeCluster
                | ApiKey::DescribeConfigs
                | ApiKey::DescribeQuorum
                | ApiKey::ListPartitionReassignments
                | ApiKey::DescribeAcls
                | ApiKey::CreateAcls
                | ApiKey::DeleteAcls
                | ApiKey::CreateDelegationToken
                | ApiKey::RenewDelegationToken
                | ApiKey::ExpireDelegationToken,
            ) => self.decide(now, from, frame, effects).map(|proposal| proposal.response),
            Some(ApiKey::IncrementalAlterConfigs) if apis::is_of_loggers(frame) => {
                self.decide(now, from, frame, effects).map(|proposal| proposal.response)
            }
            _ => {
                let sentence = match self.other_controller() {
                    Some(leader) => format!("The active controller appears to be node {leader}."),
                    None => "No controller appears to be active.".to_owned(),
                };
                refusal(frame, &ApiError::new(ErrorCode::NOT_CONTROLLER, sentence))
            }
        };
        self.reply(now, from, QuorumReply::Api(answer), effects);
    }

    /// What the controller speaks. Nobody waits for a leader to know that.
    fn api_versions(&self, frame: &RequestFrame) -> Result<Bytes, String> {
        let image = self.published.as_deref();
        let answerer = Answerer {
            cluster_id: &self.controller.cluster_id,
            node: self.node(),
            image,
            kraft_version: self.raft.kraft_version(),
        };
        let answer = metadata::api_versions(frame, answerer, apis::taken().into_iter());
        let (version, response) = answer.map_err(|error| format!("ApiVersions: {error}"))?;
        let id = frame.correlation_id;
        let frame = protocol::encode_response::<ApiVersionsRequest>(id, version, &response);
        Ok(frame.map_err(|error| format!("ApiVersions: {error}"))?.into_bytes())
    }

    /// Posts the stable image to every data shard, if it is not the one that they have.
    fn publish(&mut self, effects: &mut Effects<Message>) {
        let image = Arc::clone(self.timeline.stable());
        if self.published.as_ref().is_some_and(|published| Arc::ptr_eq(published, &image)) {
            return;
        }
        if self.is_replaced(&image) {
            let sentence = format!(
                "Another process was registered as broker {} while this one was silent. This one \
                 ends, so that nobody takes its records for those of the other. Give each broker a \
                 node.id of its own.",
                self.node()
            );
            return self.fail(sentence, effects);
        }
        let before = self.published.take().unwrap_or_default();
        let changes = image.topics_changed_since(&before);
        let offset = image.provenance().last_offset;
        for change in &changes {
            if let TopicChange::Removed(topic) = change {
                self.owners.topic_removed(topic, offset);
            }
        }
        let node = self.controller.node;
        for change in &changes {
            if let TopicChange::Added(topic) | TopicChange::Changed { new: topic, .. } = change
                && topic.partitions.values().any(|one| one.has_replica(node))
            {
                self.owners.topic_is_here(topic);
            }
        }
        self.place_new_replicas(&image, &changes);
        self.published = Some(image);
        self.post_image(effects);
    }

    /// A data shard has no more folders of topics that were deleted up to an offset: topics that
    /// wait for these names get their owners.
    fn settled(&mut self, shard: ShardId, offset: Offset, effects: &mut Effects<Message>) {
        let Some(image) = &self.published else { return };
        if self.owners.settled(shard, offset, image) {
            self.post_image(effects);
        }
    }

    pub(crate) fn post_image(&self, effects: &mut Effects<Message>) {
        let Some(image) = &self.published else { return };
        let published = Published {
            image: Arc::clone(image),
            placement: self.owners.placement().clone(),
            kraft_version: self.raft.kraft_version(),
            leader: self.raft.election().leader,
            leader_epoch: self.raft.election().epoch,
            log_levels: Arc::clone(&self.log_levels),
            broker_epoch: self.broker.epoch.filter(|_| self.broker.state != BrokerState::Out),
        };
        for shard in 0..self.params.data_shards {
            let message = Message::Published(published.clone());
            effects.push(Effect::Post { to: ShardId(shard), message });
        }
    }

    fn take_store_events(&mut self, now: Now, effects: &mut Effects<Message>) {
        loop {
            self.act(now, effects);
            let events = self.store.take_events();
            if events.is_empty() {
                return;
            }
            for event in events {
                self.take_store_event(now, event, effects);
            }
        }
    }

    fn take_store_event(&mut self, now: Now, event: StoreEvent, effects: &mut Effects<Message>) {
        match event {
            StoreEvent::Failed(sentence) => self.fail(sentence, effects),
            StoreEvent::SnapshotHeadRead(id, head) => {
                self.snapshot_is_of(id, Snapshot::last_contained_ms_of(head));
            }
            StoreEvent::Snapshots(step, result) => self.snapshot_on(now, step, result, effects),
            StoreEvent::ElectionWritten => {
                let written = self.life.election_written.take().expect("it was handed out");
                self.raft.on_election_written(now, written, &mut self.outputs);
            }
            StoreEvent::Synced(offset) => {
                self.raft.on_synced(now, offset, &mut self.outputs);
            }
            StoreEvent::Truncated => self.log_is_cut(now),
            StoreEvent::RangeRead(asked, bytes) | StoreEvent::SnapshotPartRead(asked, bytes) => {
                self.part_read(now, asked, bytes, effects);
            }
            StoreEvent::SnapshotInstalled(installed) => {
                self.snapshot_installed(now, *installed, effects);
            }
            StoreEvent::SnapshotRefused(id, sentence) => self.snapshot_refused(now, id, &sentence),
            StoreEvent::Closed => {
                if matches!(self.stage, Stage::Closing) {
                    self.stage = Stage::Over;
                    effects.push(Effect::Stopped);
                }
            }
            StoreEvent::Listed(_)
            | StoreEvent::ElectionRead(_)
            | StoreEvent::SnapshotRead(_)
            | StoreEvent::Opened
            | StoreEvent::Loaded(_) => {
                // A node that is stopped while it loads has no use for the rest.
                if matches!(self.stage, Stage::Loading(_)) {
                    self.load_on(now, event, effects);
                }
            }
        }
    }

    /// Whether requests can be decided here or elsewhere.
    fn can_take_requests(&self) -> bool {
        match self.stage {
            Stage::Leading { .. } => {
                self.leads() && !self.store.is_full() && !self.store.is_congested()
            }
            _ => self.can_ask_active(),
        }
    }

    /// A leader whose disk is full decides nothing, and fences no broker: another voter may have
    /// space. This one cannot be elected meanwhile, since a vote is durable before it counts. The
    /// only voter waits.
    fn resign_if_full(&mut self, now: Now) {
        if self.store.is_full() && self.raft.is_leader() && self.raft.voters().len() > 1 {
            tracing::warn!("the active controller resigns: its disk is full");
            self.raft.resign(now, &mut self.outputs);
        }
    }

    fn warn_if_leaderless(&mut self, now: Now) {
        let has_leader = !self.is_running() || self.raft.election().leader != NodeId::NONE;
        if let Some(silence) = self.leaderless.look(now.mono, has_leader) {
            let voters = self.raft.voters().iter().map(|voter| voter.key.id.0);
            tracing::warn!(
                voters = ?voters.collect::<Vec<_>>(),
                "there has been no active controller for {} s: nothing about the cluster can \
                 change until a majority of the voters run and reach each other",
                silence.as_secs()
            );
        }
    }

    /// Decides requests where this node leads, and passes them on where another one does.
    fn serve(&mut self, now: Now, effects: &mut Effects<Message>) {
        while self.can_take_requests() {
            let Some(waiting) = self.queue.pop(now.mono) else { return };
            self.handle(now, waiting, effects);
            self.answer_what_is_committed(now, effects);
        }
    }

    /// An answer that needs no commit leaves at once: nobody knows when there is another one.
    fn answer_what_is_committed(&mut self, now: Now, effects: &mut Effects<Message>) {
        if let Some(committed) = self.committed {
            self.commit(now, committed, effects);
        }
    }

    /// Whether this node may decide. Its replica can have lost the leadership already, and say so
    /// only when the next epoch is durable.
    pub(crate) fn leads(&self) -> bool {
        matches!(self.stage, Stage::Leading { .. }) && self.raft.is_leader()
    }

    /// Whether this node's replica of the log takes part in the quorum.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Following | Stage::Leading { .. })
    }

    fn on_message(
        &mut self,
        now: Now,
        shard: ShardId,
        message: Message,
        effects: &mut Effects<Message>,
    ) {
        match message {
            Message::Request { id, body: Request::Quorum(request) } => {
                let from = Asker::Shard { shard, id };
                let waiting = Waiting { from, request, since: now.mono };
                if requests::is_of_this_node(&waiting.request) {
                    self.handle(now, waiting, effects);
                } else {
                    self.queue.push(waiting);
                }
            }
            Message::Request { id, body: Request::Expire } => {
                self.queue.cancel(Asker::Shard { shard, id });
            }
            Message::Settled(offset) => self.settled(shard, offset, effects),
            other => panic!("shard {shard} sent the quorum {other:?}"),
        }
    }

    fn wake(&mut self, now: Now, effects: &mut Effects<Message>) {
        if self.store.next_timer().is_some_and(|at| at <= now.mono) {
            self.store.on_timer(now, effects);
        }
        self.do_duties(now);
        if self.is_running() {
            self.raft.on_tick(now, &mut self.outputs);
        }
        self.expire_requests(now, effects);
        self.clients.on_time(now, effects);
        self.peers.on_time(now.mono, effects);
        self.stop_when_due(now, effects);
    }
}

impl Machine for Quorum {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        if matches!(self.stage, Stage::Over) {
            return;
        }
        match event {
            Event::Started => {
                self.clients.listen(now, effects);
                self.store.list(effects);
                self.begin_life(now);
            }
            Event::File { token, outcome } => self.store.on_file(now, token, outcome, effects),
            Event::WakeUp => self.wake(now, effects),
            Event::Stop => {
                self.life.stop(now, self.broker.epoch.is_some());
            }
            Event::Mesh { from, message } => self.on_message(now, from, message, effects),
            Event::Listening { token, result } => {
                self.clients.listening(now, token, result, effects);
            }
            Event::Accepted { token, socket, .. } => self.clients.accepted(token, socket, effects),
            Event::Opened { socket, listener, peer } => {
                self.clients.opened(now, socket, listener, peer);
            }
            Event::Received { socket, bytes } => {
                if !self.peers.on_received(now.mono, socket, bytes.clone(), effects) {
                    self.clients.received(now, socket, bytes);
                }
            }
            Event::Sent { socket, bytes } => self.clients.sent(now, socket, bytes),
            Event::Closed { socket, .. } => {
                self.peers.on_closed(now.mono, socket, effects);
                for call in self.clients.closed(socket) {
                    let gone = Asker::Client(call);
                    self.queue.cancel(gone);
                    if self.forget_served(gone) {
                        self.clients.drop_hold(call);
                    }
                }
            }
            Event::Connected { token, result } => {
                self.peers.on_connected(now.mono, token, result, effects);
            }
        }
        self.register_controller(now, effects);
        self.take_peer_events(now, effects);
        self.take_requests(now, effects);
        self.take_store_events(now, effects);
        self.resign_if_full(now);
        self.serve(now, effects);
        self.live(now, effects);
        self.answer_what_is_committed(now, effects);
        self.take_store_events(now, effects);
        self.stop_when_due(now, effects);
    }

    fn receive_window(&self, socket: SocketId) -> usize {
        self.clients.server().receive_window(socket)
    }

    fn held(&self) -> Vec<(&'static str, u64)> {
        let mut held = self.clients.server().held();
        held.push(("requests for the controller", self.queue.client_requests() as u64));
        held
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        if matches!(self.stage, Stage::Over) {
            return;
        }
        self.warn_if_leaderless(now);
        self.snapshot_when_due(now, effects);
        self.store.end_of_turn(now, effects);
        self.take_store_events(now, effects);
        self.clients.end_of_turn(now, effects);
        let timers = [self.life.next_timer()];
        let others = [
            self.store.next_timer(),
            self.clients.next_timer(now),
            self.peers.next_timer(),
            self.registration.next_timer(now),
            self.is_running().then(|| self.raft.next_timer(now.mono)),
            self.duties.next_timer(),
            self.leaderless.next_timer(),
            self.broker.next_timer().filter(|_| self.can_ask_active()),
            self.broker.give_up_at,
            self.queue.end_of_turn(now.mono, !self.pending.is_empty()),
        ];
        let at = timers.into_iter().chain(others.into_iter().flatten()).min();
        effects.push(Effect::WakeAt(at.unwrap_or(Instant::FAR_FUTURE)));
    }
}
