//! This node's replica of the metadata log among the others: what `raft` wants done is done here,
//! and what others say is passed on to it.
//!
//! What concerns the log is done in the order in which it comes, and waits while the log is being
//! cut off; the rest does not.

use api::Effects;
use base::{LeaderEpoch, NodeId, Now, Token};
use bytes::Bytes;
use intercom::{Message, QuorumReply};
use metadata::Timeline;
use network::{PeerError, PeerResponse};
use protocol::{ErrorCode, RequestFrame};
use raft::snapshot::SnapshotId;
use raft::{FetchContent, Output, Peer, Refusal, Reply, ReplyBody, RequestId, SnapshotContent};

use crate::apis;
use crate::peers::{Asked, Line, Wire};
use crate::replay;
use crate::shard::{Asker, Quorum, Served, Stage};
use crate::store::Installed;
use crate::wire;

fn concerns_log(output: &Output) -> bool {
    !matches!(output, Output::WriteElection(..) | Output::Send { .. } | Output::Reply { .. })
}

impl Quorum {
    /// Does what the replica wants done.
    pub(crate) fn act(&mut self, now: Now, effects: &mut Effects<Message>) {
        loop {
            self.undone.extend(self.outputs.drain(..));
            let next = match self.is_cutting {
                true => self.undone.iter().position(|output| !concerns_log(output)),
                false => (!self.undone.is_empty()).then_some(0),
            };
            let Some(output) = next.and_then(|place| self.undone.remove(place)) else { return };
            self.perform(now, output, effects);
        }
    }

    fn perform(&mut self, now: Now, output: Output, effects: &mut Effects<Message>) {
        match output {
            Output::WriteElection(state, written) => {
                self.life.election_written = Some(written);
                let text = self.raft.election_text(state);
                self.store.write_election(text, effects);
            }
            // What comes while the log is closed is fetched again after the next start.
            Output::Append(_) | Output::Truncate(_) if matches!(self.stage, Stage::Closing) => {}
            Output::Append(batch) => {
                if let Err(unusable) = replay::apply(&mut self.timeline, &batch) {
                    let replay::Unusable { offset, error } = unusable;
                    let sentence = format!(
                        "The metadata record at offset {offset} cannot be applied: {error}"
                    );
                    return self.fail(sentence, effects);
                }
                self.store.append(now, &batch);
            }
            Output::Truncate(offset) => {
                tracing::info!(%offset, "the metadata log is cut off");
                self.timeline.truncate(offset);
                self.is_cutting = true;
                self.store.truncate(now, offset, effects);
            }
            Output::Send { to, id, request } => {
                let wire = Wire { line: Line::Replicas, to };
                let question = (Asked::Replica(id), wire::question(&request));
                let patience = self.raft.timing().request_timeout;
                self.ask(now, wire, question, patience, effects);
            }
            Output::Reply { id, reply } => self.answer_replica(now, id, reply, effects),
            // It waited for the log, and the leadership of this epoch is over: a later one has a
            // `Leading` of its own.
            Output::Leading(epoch) if !self.raft.is_leader_in(epoch) => {
                tracing::info!(%epoch, "this node is no active controller any more");
            }
            // A vote can arrive during shutdown, when the log no longer accepts records.
            Output::Leading(_) if matches!(self.stage, Stage::Closing | Stage::Over) => {}
            Output::Leading(epoch) => {
                tracing::info!(%epoch, "this node is the active controller");
                self.turn_to(self.node(), effects);
                self.activate(now);
                self.post_image(effects);
            }
            Output::Following { epoch, leader } => self.follow(now, epoch, leader, effects),
            Output::HighWatermark(offset) => {
                self.committed = Some(offset);
                self.commit(now, offset, effects);
            }
            Output::SnapshotPart { id, position, bytes } => {
                self.store.keep_snapshot_part((id, position), bytes, effects);
            }
            Output::InstallSnapshot(id) => {
                self.is_cutting = true;
                self.store.install_snapshot(id, effects);
            }
        }
    }

    /// Another node leads, or nobody does that is known. What this one has decided may still be
    /// committed or not; whoever waits for it has to ask again.
    fn follow(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader: Option<NodeId>,
        effects: &mut Effects<Message>,
    ) {
        match leader {
            Some(leader) => {
                tracing::info!(%epoch, %leader, "the active controller is known");
                self.turn_to(leader, effects);
            }
            None => tracing::info!(%epoch, "there is no active controller"),
        }
        if matches!(self.stage, Stage::Leading { .. }) {
            self.stage = Stage::Following;
            self.decide_no_more(now, effects);
        }
        self.post_image(effects);
    }

    /// A request of this node's replica was answered, or is not.
    pub(crate) fn replica_answered(
        &mut self,
        now: Now,
        from: Peer,
        id: RequestId,
        answer: Result<&PeerResponse, PeerError>,
    ) {
        let refused = |refusal| Reply { known: raft::Known::default(), body: Err(refusal) };
        let reply = match answer {
            Ok(answer) => wire::reply(answer, &self.listener()).map_err(|sentence| {
                tracing::warn!(
                    ?from,
                    "a replica of the metadata log is not understood: {sentence}"
                );
            }),
            Err(PeerError::Unsupported | PeerError::NotCarried) => {
                Ok(refused(Refusal::UnsupportedVersion))
            }
            Err(_) => Err(()),
        };
        self.raft.on_response(now, from, id, reply.ok(), &mut self.outputs);
    }

    /// Nobody listens where a node was.
    pub(crate) fn is_gone(&mut self, now: Now, peer: Wire) {
        if let Wire { line: Line::Replicas, to: Peer::Node(id) } = peer {
            self.raft.leader_gone(now, id, &mut self.outputs);
        }
    }

    /// Takes a request of the quorum.
    pub(crate) fn serve_replica(
        &mut self,
        now: Now,
        from: Asker,
        frame: RequestFrame,
        effects: &mut Effects<Message>,
    ) {
        self.serve_passed(now, (from, frame, None), effects);
    }

    /// The same, for one that may have come in an Envelope.
    pub(crate) fn serve_passed(
        &mut self,
        now: Now,
        (from, frame, envelope): (Asker, RequestFrame, Option<RequestFrame>),
        effects: &mut Effects<Message>,
    ) {
        let asked = match wire::asked(&frame) {
            Ok(asked) => asked,
            Err(sentence) => {
                return self.reply(now, from, QuorumReply::Api(Err(sentence)), effects);
            }
        };
        let is_up = !matches!(self.stage, Stage::Loading(_) | Stage::Closing | Stage::Over);
        let served = Served { from, frame, envelope, reply: None };
        let request = match asked {
            Ok(request) if is_up => request,
            Ok(_) => {
                let refused = Err(ErrorCode::BROKER_NOT_AVAILABLE);
                return self.respond(now, &served, &refused, effects);
            }
            Err(code) => return self.respond(now, &served, &Err(code), effects),
        };
        match self.served.insert(served) {
            Ok(asked) => {
                let id = RequestId(asked.to_bits());
                self.raft.on_request(now, id, &request, &mut self.outputs);
            }
            Err(served) => {
                self.respond(now, &served, &Err(ErrorCode::BROKER_NOT_AVAILABLE), effects);
            }
        }
    }

    /// The replica answers: at once, or when the store has read what belongs to the answer.
    fn answer_replica(
        &mut self,
        now: Now,
        id: RequestId,
        reply: Reply,
        effects: &mut Effects<Message>,
    ) {
        let config = &self.params.config.simple;
        let bytes_max = |bytes: i32| u32::try_from(bytes).unwrap_or(0);
        let asked = Token::from_bits(id.0);
        let Some(served) = self.served.get_mut(asked) else { return };
        match &reply.body {
            Ok(ReplyBody::Fetch { content: FetchContent::Range { from, up_to }, .. }) => {
                let (from, up_to) = (*from, *up_to);
                served.reply = Some(reply);
                let bytes_max = bytes_max(config.controller_quorum_fetch_max_bytes);
                self.store.read_range(asked, (from, up_to), bytes_max, effects);
            }
            Ok(ReplyBody::FetchSnapshot { id: snapshot, position, content, .. }) => {
                let SnapshotContent::UpTo(wanted) = content else {
                    panic!("{content:?} does not leave")
                };
                let limit = bytes_max(config.controller_quorum_fetch_snapshot_max_bytes);
                let (part, bytes_max) = ((*snapshot, *position), limit.min(*wanted));
                served.reply = Some(reply);
                self.store.read_snapshot_part(asked, part, bytes_max, effects);
            }
            _ => {
                let served = self.served.remove(asked).expect("it was looked up");
                self.respond(now, &served, &Ok(reply), effects);
            }
        }
    }

    /// What belongs to an answer was read; nothing where it is not there any more.
    pub(crate) fn part_read(
        &mut self,
        now: Now,
        asked: Token,
        bytes: Result<Bytes, String>,
        effects: &mut Effects<Message>,
    ) {
        let Some(mut served) = self.served.remove(asked) else { return };
        let mut reply = served.reply.take().expect("it waits for this");
        match &mut reply.body {
            // What was cut off or deleted since is asked for anew.
            Ok(ReplyBody::Fetch { content, .. }) => {
                *content = FetchContent::Records(bytes.unwrap_or_default());
            }
            Ok(ReplyBody::FetchSnapshot { content, .. }) => match bytes {
                Ok(bytes) => *content = SnapshotContent::Bytes(bytes),
                Err(_) => reply.body = Err(Refusal::SnapshotNotFound),
            },
            other => unreachable!("{other:?} waits for nothing"),
        }
        self.respond(now, &served, &Ok(reply), effects);
    }

    fn respond(
        &mut self,
        now: Now,
        served: &Served,
        reply: &Result<Reply, ErrorCode>,
        effects: &mut Effects<Message>,
    ) {
        let response = wire::answered(&served.frame, &self.listener(), reply);
        let response = response.map_err(|error| format!("the answer is not carried: {error}"));
        let response = response.and_then(|response| match &served.envelope {
            Some(envelope) => apis::in_envelope(envelope, &response),
            None => Ok(response),
        });
        self.reply(now, served.from, QuorumReply::Api(response), effects);
    }

    /// Drops the Raft requests of a client that has disconnected. Returns whether there were any.
    pub(crate) fn forget_served(&mut self, from: Asker) -> bool {
        let gone = self.served.iter().filter(|(_, served)| served.from == from);
        let gone: Vec<Token> = gone.map(|(asked, _)| asked).collect();
        for &asked in &gone {
            self.served.remove(asked);
            self.raft.forget(RequestId(asked.to_bits()));
        }
        !gone.is_empty()
    }

    /// The log is cut off at its end.
    pub(crate) fn log_is_cut(&mut self, now: Now) {
        self.is_cutting = false;
        self.raft.on_truncated(now, &mut self.outputs);
    }

    /// A snapshot of the leader has taken the place of the log.
    pub(crate) fn snapshot_installed(
        &mut self,
        now: Now,
        installed: Installed,
        effects: &mut Effects<Message>,
    ) {
        let Installed { id, bytes, snapshot, image } = installed;
        tracing::info!(snapshot = id.file_name(), bytes, "the metadata are those of a snapshot");
        self.is_cutting = false;
        self.timeline = Timeline::at(image, id.end_offset);
        self.replace_snapshots(id, bytes, snapshot.last_contained_ms, effects);
        let (version, voters) = (snapshot.kraft_version, snapshot.voters);
        self.raft.on_snapshot_installed(now, (id, bytes), version, voters, &mut self.outputs);
    }

    /// A snapshot of the leader cannot be used; it is fetched anew.
    pub(crate) fn snapshot_refused(&mut self, now: Now, id: SnapshotId, sentence: &str) {
        tracing::warn!(snapshot = id.file_name(), "a fetched snapshot cannot be used: {sentence}");
        self.is_cutting = false;
        self.raft.on_snapshot_refused(now, id, &mut self.outputs);
    }
}
