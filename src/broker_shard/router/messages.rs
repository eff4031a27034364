//! Routes the requests and replies of shards, including this one.

use base::{ShardId, SortedSet, Token};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::replicas::is_forwarded_id;
use broker_replicas::replication::IsrOutcome;
use broker_replicas::setup::Setup;
use broker_services::cluster::is_service_id;
use broker_services::share::{DeadLetterWriter, Persister};
use broker_services::transactions::{MarkerChannel, VerificationChannel};
use protocol::AlterPartitionResponse;
use shard_messages::typed::TypedRequest;
use shard_messages::{
    ConnectionNotice, CoordinatorRequest, Message, Operation, PartitionKey, QuorumReply,
    ReplicaMove, Reply, Request,
};

use super::{Router, TRUNCATION_CHECKPOINT};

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
                handlers.on_session_update(cx, node, from, report);
            }
            Message::Reply { id, body: body @ Reply::Session(_) } => {
                let (handlers, node) = self.handlers();
                handlers.on_reply(cx, node, from, id, body);
            }
            message => self.on_other_message(cx, from, message),
        }
    }

    #[inline(never)]
    fn on_other_message(&mut self, cx: &mut Context<'_>, from: ShardId, message: Message) {
        self.background.on_message(&message);
        match message {
            Message::Request { id, body } => {
                self.on_request(cx, Requester { shard: from, id }, body);
            }
            Message::Reply { id: Token::NONE, body: Reply::Quorum(reply) } => {
                self.on_quorum_reply(cx, *reply);
            }
            Message::Reply { id, body: Reply::Checkpointed(offset) } => {
                if id == TRUNCATION_CHECKPOINT {
                    self.replicas.on_checkpointed(cx);
                }
                self.deletions.on_checkpointed(cx, offset);
                self.publisher.on_checkpointed(offset);
                self.apply_changes(cx);
            }
            Message::Reply { id, body: Reply::Progress(progress) } if !is_forwarded_id(id) => {
                self.handlers.on_progress(id, &progress);
            }
            Message::Reply { id, body } => self.on_reply(cx, from, id, body),
            Message::Found(directories, first_view) => {
                self.first_view = first_view.filter(|_| self.lifecycle.is_loading());
                self.on_log_dirs(cx, directories);
            }
            Message::Load { connections } => self.acceptor.on_load(from, connections),
            Message::Published(_) | Message::Settled(_) => base::unexpected(&message),
        }
    }

    /// The id alone selects the receiver, which rejects a reply of the wrong kind.
    #[inline(always)]
    fn on_reply(&mut self, cx: &mut Context<'_>, from: ShardId, id: Token, body: Reply) {
        if is_service_id(id) {
            return self.on_service_reply(cx, id, body);
        }
        let (handlers, node) = self.handlers();
        handlers.on_reply(cx, node, from, id, body);
    }

    #[inline(never)]
    fn on_service_reply(&mut self, cx: &mut Context<'_>, id: Token, body: Reply) {
        self.background.wake();
        if is_forwarded_id(id) {
            self.replicas.on_forwarded_reply(cx, id, body);
        } else if MarkerChannel::owns(id) {
            self.markers.on_reply(cx.now.mono, id, Vec::<(PartitionKey, Operation)>::unpack(body));
        } else if VerificationChannel::owns(id) {
            self.verifications.on_reply(id, Vec::<CoordinatorRequest<txn::Request>>::unpack(body));
        } else if Persister::owns(id) {
            let responses = Vec::<CoordinatorRequest<share_state::Request>>::unpack(body);
            self.persister.on_reply(cx, id, responses);
        } else if DeadLetterWriter::owns(id) {
            self.dead_letters.on_reply(cx, id, body);
        } else {
            self.tiering().on_reply(cx, id, body);
        }
    }

    #[inline(never)]
    fn on_request(&mut self, cx: &mut Context<'_>, requester: Requester, request: Request) {
        match request {
            Request::PartitionUpdates(updates) => {
                let (handlers, node) = self.handlers();
                handlers.on_updates(cx, node, requester.shard, updates);
            }
            Request::TakeSession { id, epoch } => {
                self.handlers.hand_over_session(cx, requester, id, epoch);
            }
            Request::Tiering(notice) => self.tiering().on_notice(cx, requester.shard, *notice),
            Request::EndSession(id) => self.handlers.end_session(cx, id),
            Request::Transaction(parts) => {
                self.coordinators.handle_transactions(cx, &mut self.replicas, requester, parts);
            }
            Request::Group(parts) => {
                self.coordinators.handle_groups(cx, &mut self.replicas, requester, parts);
            }
            Request::ShareState(parts) => {
                self.coordinators.handle_share_state(cx, &mut self.replicas, requester, parts);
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
            Request::Connections(ConnectionNotice::Changed(change)) => {
                self.acceptor.on_change(cx, change);
            }
            Request::Connections(ConnectionNotice::ListenerKnown(listener)) => {
                self.acceptor.on_listener_known(cx, listener);
            }
            Request::Connections(notice) => self.handlers.on_notice(cx, notice),
            Request::SharePartitions(request) => {
                self.shares.handle(cx, &mut self.replicas.share_logs(), requester, *request);
            }
            Request::Expire if self.shares.expire(cx, requester) => {}
            Request::LogSizes if self.tiering.is_some() => self.describe_logs(cx, requester),
            Request::ShardMove(notice) => self.on_move_notice(cx, requester.shard, *notice),
            Request::RecentTraffic => {
                cx.reply(requester, Reply::RecentTraffic(self.reporter.traffic().samples()));
            }
            Request::CloseLogs => self.close_logs(cx),
            Request::MoveReplicas(moves) => self.move_replicas(cx, requester, &moves),
            request => self.replicas.handle_request(cx, requester, request),
        }
    }

    #[inline(never)]
    fn on_quorum_reply(&mut self, cx: &mut Context<'_>, reply: QuorumReply) {
        match reply {
            QuorumReply::BrokerReady(result) => {
                self.lifecycle.on_registered(cx, result);
                self.run_when_unfenced(cx);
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

    /// Every shard gets all moves, because any shard may later own a partition that is unplaced.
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
    fn a_service_rejects_a_reply_of_the_wrong_kind() {
        static APIS: ApiTable = ApiTable { handled: &[], forward: |_, _| Ok(()) };
        let ids = (u32::MAX - 999..u32::MAX).map(|index| Token::from_bits(u64::from(index) << 32));
        for owns in [
            MarkerChannel::owns,
            VerificationChannel::owns,
            Persister::owns,
            DeadLetterWriter::owns,
        ] {
            let id = ids.clone().find(|id| owns(*id)).unwrap();
            let outcome = std::panic::catch_unwind(|| {
                let mut fixture = Fixture::new("");
                let mut router = Router::new(&fixture.setup, &APIS, Random::new(0));
                router.on_reply(&mut fixture.cx(), ShardId(0), id, Reply::LogSizes(Vec::new()));
            });
            let message = outcome.unwrap_err().downcast::<String>().unwrap();
            assert!(message.contains("unexpected"), "{message}");
        }
    }
}
