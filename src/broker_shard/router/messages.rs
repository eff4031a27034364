//! Routes the requests and replies of shards, including this one.

use base::{Offset, ShardId, SortedSet, Token};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::replication::IsrOutcome;
use broker_replicas::setup::Setup;
use protocol::AlterPartitionResponse;
use shard_messages::typed::TypedRequest;
use shard_messages::{
    AppendRequest, CheckpointReport, ConnectionNotice, CoordinatorRequest, FetchParams, Message,
    Operation, PartitionKey, QuorumReply, ReplicaMove, Reply, ReplyReceiver, Request,
};

use super::Router;

impl Router {
    /// The messages of steady replication come first. They need no background work.
    #[inline(always)]
    pub(super) fn on_message(&mut self, cx: &mut Context<'_>, from: ShardId, message: Message) {
        match message {
            Message::Request { id, body: body @ (Request::Append(_) | Request::Session(_)) } => {
                self.replicas.handle_request(cx, Requester { shard: from, id }, body);
            }
            Message::Reply { body: Reply::SessionUpdate(report), .. } => {
                let (handlers, node) = self.handlers();
                handlers.on_session_update(
                    cx,
                    node,
                    from,
                    report.session,
                    Reply::SessionUpdate(report),
                );
            }
            Message::Reply { body: body @ Reply::SessionChanged(session), .. } => {
                let (handlers, node) = self.handlers();
                handlers.on_session_update(cx, node, from, session, body);
            }
            Message::Reply { id, body: body @ Reply::Session(_) } => {
                let (handlers, node) = self.handlers();
                handlers.on_reply(cx, node, from, id, body);
            }
            Message::Reply { id, body: body @ Reply::Append(_) } => {
                self.on_reply(cx, from, id, body)
            }
            message => self.on_other_message(cx, from, message),
        }
    }

    #[inline(never)]
    fn on_other_message(&mut self, cx: &mut Context<'_>, from: ShardId, message: Message) {
        self.background.on_message(&message);
        match message {
            Message::Request { id, body } => {
                if self.publisher.has_work() {
                    self.add_requested_replicas(cx, &body);
                }
                self.on_request(cx, Requester { shard: from, id }, body);
            }
            Message::Reply { id: Token::NONE, body: Reply::Quorum(reply) } => {
                self.on_quorum_reply(cx, *reply);
            }
            Message::Reply { id: Token::NONE, body: Reply::Checkpointed(offset) } => {
                self.on_checkpointed(cx, offset);
            }
            Message::Reply { id, body: Reply::Progress(progress) } => match ReplyReceiver::of(id) {
                None => self.handlers.on_progress(id, &progress),
                Some(to @ ReplyReceiver::Forwarded) => {
                    self.on_service_reply(cx, to, id, Reply::Progress(progress));
                }
                // No client's memory or request trace depends on the other services' requests.
                Some(_) => {}
            },
            Message::Reply { id, body } => self.on_reply(cx, from, id, body),
            Message::Found(directories, first_view) => {
                self.first_view = first_view.filter(|_| self.lifecycle.is_loading());
                self.on_log_dirs(cx, directories);
            }
            Message::Load { connections } => self.acceptor.on_load(from, connections),
            Message::Published(_) | Message::Settled(_) => base::unexpected(&message),
        }
    }

    /// The id alone selects the receiver, which rejects a reply of the wrong type.
    #[inline(always)]
    fn on_reply(&mut self, cx: &mut Context<'_>, from: ShardId, id: Token, body: Reply) {
        if let Some(to) = ReplyReceiver::of(id) {
            return self.on_service_reply(cx, to, id, body);
        }
        let (handlers, node) = self.handlers();
        handlers.on_reply(cx, node, from, id, body);
    }

    #[inline(never)]
    fn on_service_reply(
        &mut self,
        cx: &mut Context<'_>,
        to: ReplyReceiver,
        id: Token,
        body: Reply,
    ) {
        self.background.wake();
        match to {
            ReplyReceiver::Forwarded => self.replicas.on_forwarded_reply(cx, id, body),
            ReplyReceiver::TruncationCheckpoint => {
                let offset = CheckpointReport::unpack(body);
                self.replicas.on_checkpointed(cx);
                self.on_checkpointed(cx, offset);
            }
            ReplyReceiver::DeletionCheckpoint => {
                self.on_checkpointed(cx, CheckpointReport::unpack(body));
            }
            ReplyReceiver::Markers => {
                let results = Vec::<(PartitionKey, Operation)>::unpack(body);
                self.markers.on_reply(cx.now.mono, id, results);
            }
            ReplyReceiver::Verification => {
                let responses = Vec::<CoordinatorRequest<txn::Request>>::unpack(body);
                self.verifications.on_reply(id, responses);
            }
            ReplyReceiver::ShareState => {
                let responses = Vec::<CoordinatorRequest<share_state::Request>>::unpack(body);
                self.persister.on_reply(cx, id, responses);
            }
            ReplyReceiver::DeadLetterRead => {
                self.dead_letters.on_fetched(cx.now.mono, id, FetchParams::unpack(body));
            }
            ReplyReceiver::DeadLetterWrite => {
                self.dead_letters.on_appended(cx, id, AppendRequest::unpack(body));
            }
            ReplyReceiver::RemoteMetadataLookup
            | ReplyReceiver::RemoteMetadataFetch
            | ReplyReceiver::RemoteMetadataWrite
            | ReplyReceiver::ImageBarrier => self.tiering().on_reply(cx, to, id, body),
        }
    }

    /// The checkpoints now omit every log that was deleted up to this metadata offset.
    fn on_checkpointed(&mut self, cx: &mut Context<'_>, offset: Offset) {
        self.deletions.on_checkpointed(cx, offset);
        self.publisher.on_checkpointed(offset);
        self.apply_changes(cx);
    }

    #[inline(never)]
    fn on_request(&mut self, cx: &mut Context<'_>, requester: Requester, request: Request) {
        let from = requester.shard;
        match request {
            Request::PartitionUpdates(updates) => {
                let (handlers, node) = self.handlers();
                handlers.on_updates(cx, node, from, updates);
            }
            Request::TakeSession { id, epoch } => {
                self.handlers.hand_over_session(cx, requester, id, epoch);
            }
            Request::Tiering(notice) => self.tiering().on_notice(cx, from, *notice),
            Request::EndSession(id) => self.handlers.end_session(cx, id),
            Request::Transaction(parts) => {
                let logs = &mut self.replicas.coordinator_logs();
                self.coordinators.handle_transactions(cx, logs, requester, parts);
            }
            Request::RelayMarkers(it) => self.markers.on_relayed(cx, from, it),
            Request::RelayVerifications(it) => self.verifications.on_relayed(cx, from, it),
            Request::Group(parts) => {
                let logs = &mut self.replicas.coordinator_logs();
                self.coordinators.handle_groups(cx, logs, requester, parts);
            }
            Request::ShareState(parts) => {
                let logs = &mut self.replicas.coordinator_logs();
                self.coordinators.handle_share_state(cx, logs, requester, parts);
            }
            Request::SharePersister(parts) => self.persister.handle(cx.now.mono, requester, parts),
            Request::EndOffsets(parts) => {
                self.end_offsets.handle(cx, &mut self.client, requester, parts)
            }
            Request::CheckpointDue { is_for_all } => self.on_checkpoint_due(cx, is_for_all),
            Request::Checkpoints(report) => {
                let event = self.log_dir_manager.on_report(cx, requester, report);
                self.route_log_dir_events(cx, event);
            }
            Request::DirectoryFailed { directory, error } => {
                let event = self.log_dir_manager.on_failure(cx, directory, &error);
                self.route_log_dir_events(cx, event);
            }
            Request::NoSpace(directory) => {
                let event = self.log_dir_manager.on_no_space(cx, directory);
                self.route_log_dir_events(cx, event);
            }
            Request::ResignationUnsupported(directory) => {
                let event = self.log_dir_manager.on_resignation_unsupported(cx, directory);
                self.route_log_dir_events(cx, event);
                self.report_directories(cx);
            }
            Request::Connections(notice) => self.on_connection_notice(cx, notice),
            Request::SharePartitions(request) => {
                self.shares.handle(cx, &mut self.replicas.share_logs(), requester, *request);
            }
            Request::Expire if self.shares.expire(cx, requester) => {}
            Request::LogSizes if self.tiering.is_some() => self.describe_logs(cx, requester),
            Request::ShardMove(notice) => self.on_move_notice(cx, from, *notice),
            Request::RecentTraffic => {
                cx.reply(requester, Reply::RecentTraffic(self.reporter.traffic().samples()));
            }
            Request::Damage => {
                self.lifecycle.on_damage_request(requester);
                self.advance_start(cx);
            }
            Request::Health(check) => self.check_health(cx, requester, &check),
            Request::CloseLogs => self.close_logs(cx),
            Request::MoveReplicas(moves) => self.move_replicas(cx, requester, &moves),
            request => self.replicas.handle_request(cx, requester, request),
        }
    }

    fn on_connection_notice(&mut self, cx: &mut Context<'_>, notice: ConnectionNotice) {
        match notice {
            ConnectionNotice::Changed(change) => self.acceptor.on_change(cx, change),
            ConnectionNotice::LogsOpened => {
                self.acceptor.on_logs_opened(cx);
                self.advance_start(cx);
            }
            ConnectionNotice::ListenerKnown(listener) => {
                self.acceptor.on_listener_known(cx, listener);
            }
            notice => self.handlers.on_notice(cx, notice),
        }
    }

    #[inline(never)]
    fn on_quorum_reply(&mut self, cx: &mut Context<'_>, reply: QuorumReply) {
        match reply {
            QuorumReply::BrokerReady(result) => {
                self.lifecycle.on_registered(cx, result);
                self.advance_registration(cx);
            }
            QuorumReply::BrokerStopping => self.close_logs(cx),
            QuorumReply::DirectoriesChanged => {}
            QuorumReply::Api(response) => {
                let (handlers, node) = self.handlers();
                handlers.on_topics_created(cx, node, response);
            }
            QuorumReply::AlterPartition(response) => self.on_alter_partition(cx, &response),
            QuorumReply::AssignDirectories(is_accepted) => {
                for (key, directory) in self.assignments.on_response(is_accepted) {
                    self.replicas.directory_assigned(cx, key, directory);
                }
            }
            QuorumReply::AllocateProducerIds(_) => unreachable!("only handlers request those"),
        }
    }

    fn on_alter_partition(&mut self, cx: &mut Context<'_>, response: &AlterPartitionResponse) {
        let mut stuck = SortedSet::new();
        for (key, outcome) in self.alter_partition.on_response(cx.now.mono, response) {
            match outcome {
                IsrOutcome::Accepted(epochs, isr) => {
                    self.replicas.isr_change_accepted(cx, key, epochs, &isr)
                }
                IsrOutcome::Rejected(epoch, why) => {
                    self.replicas.isr_change_rejected(key, epoch, why)
                }
                IsrOutcome::ResignationUnsupported => {
                    let logs = self.replicas.logs();
                    stuck.extend(logs.find(key).map(|token| logs[token].directory()));
                }
            }
        }
        for directory in stuck {
            cx.request(Setup::PRIMARY, Token::NONE, Request::ResignationUnsupported(directory));
        }
    }

    /// Every shard gets all moves, because any shard may later own a partition that is new.
    fn move_replicas(&mut self, cx: &mut Context<'_>, from: Requester, moves: &[ReplicaMove]) {
        let may_begin = self.log_dirs.offline().next().is_none();
        let mut results = Vec::new();
        cx.mail.charge_work(from.shard, moves.len());
        for (index, ReplicaMove { partition, owned, directory }) in moves.iter().enumerate() {
            if owned.is_some_and(|(_, owner)| owner != cx.setup.shard) {
                continue;
            }
            if owned.is_none_or(|(key, _)| !self.replicas.contains(key)) {
                self.log_dirs.prefer(partition, *directory);
            }
            if let Some((key, _)) = *owned {
                results.push((index, self.replicas.move_replica(cx, key, *directory, may_begin)));
            }
        }
        cx.reply(from, Reply::MoveReplicas(results));
    }
}

#[cfg(test)]
mod tests {
    use base::Random;
    use broker_replicas::fixture::Fixture;

    use super::*;
    use crate::handlers::apis::ApiTable;

    #[test]
    fn every_receiver_rejects_a_reply_of_the_wrong_type() {
        static APIS: ApiTable = ApiTable { handled: &[], forward: |_, _| Ok(()) };
        for receiver in ReplyReceiver::ALL {
            let outcome = std::panic::catch_unwind(|| {
                let mut fixture = Fixture::new("remote.log.storage.system.enable=true");
                let mut router = Router::new(&fixture.setup, &APIS, Random::new(0));
                let reply =
                    Message::Reply { id: receiver.id(0), body: Reply::LogSizes(Vec::new()) };
                router.on_message(&mut fixture.cx(), ShardId(0), reply);
            });
            let message = outcome.unwrap_err().downcast::<String>().unwrap();
            assert!(message.contains("unexpected"), "{receiver:?}: {message}");
        }
    }
}
