//! The shard as a machine: its events, taken apart, and the order in which things happen in a
//! step and at the end of a turn.

use api::{Effects, Event, FileOutcome, Machine, SocketId};
use base::{Instant, Now, ShardId, Token};
use intercom::{Message, Reply, Request};

use crate::coordinators::Coordinators;
use crate::files::FileStep;
use crate::mail::Requester;
use crate::shard::{Io, Shard, Timer};

impl Machine for Shard {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        let io = &mut Io { now, effects };
        match event {
            // The first image begins everything.
            Event::Started => {}
            Event::Listening { token, result } => self.listening(io, token, result),
            Event::Accepted { token, socket, .. } => self.accepted(io, token, socket),
            Event::Opened { socket, listener, peer } => {
                self.handlers.opened(now.mono, socket, listener, peer);
                self.report_load(io);
            }
            Event::Received { socket, bytes } => {
                if !self.fetchers.received(now.mono, socket, &bytes, io.effects) {
                    self.handlers.received(now.mono, socket, bytes);
                }
            }
            Event::Sent { socket, bytes } => self.handlers.sent(now.mono, socket, bytes),
            Event::Closed { socket, .. } => self.closed(io, socket),
            Event::File { token, outcome } => self.on_file(io, token, outcome),
            Event::Mesh { from, message } => self.on_message(io, from, message),
            Event::WakeUp => self.on_time(io),
            Event::Stop => self.stop(io),
            Event::Connected { token, result } => {
                self.fetchers.peers.on_connected(now.mono, token, result, io.effects);
            }
        }
        self.settle(io);
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        let io = &mut Io { now, effects };
        // What they have sent is appended, and is to be written in this turn.
        self.take_from_leaders(io);
        self.with_coordinators(io, Coordinators::end_of_turn);
        self.with_owner(io, |owner, cx| {
            owner.end_of_turn(cx);
            owner.tell_news(cx);
        });
        self.take_notices(io);
        self.assign_directories(io);
        self.ask_leaders(io);
        self.propose_isrs(io);
        self.settle(io);
        self.with_handlers(io, |handlers, cx, _| handlers.end_of_turn(cx));
        self.with_coordinators(io, Coordinators::poll);
        self.set_wake_up(io);
    }

    fn receive_window(&self, socket: SocketId) -> usize {
        self.handlers.receive_window(socket)
    }

    fn held(&self) -> Vec<(&'static str, u64)> {
        let mut held = self.handlers.held();
        held.push(("requests parked at partitions", self.owner.parked_requests() as u64));
        held.push((
            "requests pending at coordinators",
            self.coordinators.pending_requests() as u64,
        ));
        held
    }
}

/// Home of connections.
impl Shard {
    /// Handles the shard's messages to itself and starts admitted requests, until neither is left.
    fn settle(&mut self, io: &mut Io<'_>) {
        // A log can speak in any call: one that has nothing left to write is closed at once.
        self.take_notices(io);
        loop {
            while let Some(message) = self.mail.next_local() {
                self.on_message(io, self.setup.shard, message);
            }
            if !self.with_handlers(io, |handlers, cx, node| handlers.start_next(cx, node)) {
                break;
            }
        }
    }

    fn closed(&mut self, io: &mut Io<'_>, socket: SocketId) {
        if !self.fetchers.peers.on_closed(io.now.mono, socket, io.effects) {
            self.with_handlers(io, |handlers, cx, _| handlers.closed(cx, socket));
            self.report_load(io);
        }
    }
}

/// Messages, files and time.
impl Shard {
    fn on_file(&mut self, io: &mut Io<'_>, token: Token, outcome: FileOutcome) {
        match self.files.done(token) {
            FileStep::Log(partition, step) => {
                self.with_owner(io, |owner, cx| owner.on_file(cx, partition, step, outcome));
            }
            FileStep::Load(key, tag) => {
                self.with_coordinators(io, |it, cx, owner| {
                    it.on_file_read(cx, owner, key, tag, outcome)
                });
            }
            FileStep::Copy(partition, copy) => {
                self.with_owner(io, |owner, cx| {
                    owner.piece_read(cx, partition, copy, outcome);
                });
            }
            FileStep::Cancelled(partition, copy) => {
                let result = outcome.done();
                self.with_owner(io, |owner, cx| {
                    owner.copy_is_cancelled(cx, partition, copy, result);
                });
            }
            FileStep::CopyMark(partition, copy) => {
                let result = outcome.done();
                self.with_owner(io, |owner, cx| {
                    owner.copy_is_marked(cx, partition, copy, result);
                });
            }
            FileStep::Unmarked => {}
            FileStep::Directory(index, step) => self.on_directory(io, index, step, outcome),
            FileStep::Space(call, index) => {
                let space = outcome.space().ok();
                self.with_handlers(io, |handlers, cx, node| {
                    handlers.on_disk_space(cx, node, call, index, space)
                });
            }
        }
    }

    fn on_message(&mut self, io: &mut Io<'_>, from: ShardId, message: Message) {
        match message {
            Message::Request { id, body } => {
                self.on_request(io, Requester { shard: from, id }, body)
            }
            Message::Reply { id: Token::NONE, body } => self.on_reply_to_shard(io, body),
            Message::Reply { id, body } => self.with_handlers(io, |handlers, cx, node| {
                handlers.on_reply(cx, node, from, id, body)
            }),
            Message::Published(published) => self.published(io, published),
            Message::Found(found) => self.found_directories(io, found),
            Message::Load { connections } => self.life.note_load(from, connections),
            Message::Settled(_) => unreachable!("shard {from} took a data shard for the quorum"),
        }
    }

    fn on_request(&mut self, io: &mut Io<'_>, requester: Requester, body: Request) {
        match body {
            Request::PartitionUpdates(news) => {
                self.with_handlers(io, |handlers, cx, node| {
                    handlers.on_updates(cx, node, requester.shard, news)
                });
            }
            Request::Unwatch(connection) => {
                self.owner.unwatch_connection(requester.shard, connection);
            }
            Request::Checkpoints { settled, positions, closed, unclosed } => {
                if !closed {
                    let keeper = self.life.keeper();
                    let round = keeper.checkpoint_round + 1;
                    keeper.checkpoint_asks.push((requester, settled, round));
                }
                self.note_checkpoints(io, requester.shard, positions, closed, unclosed);
            }
            Request::DirectoryFailed { directory, sentence } => {
                self.directory_failed(io, directory, sentence);
            }
            Request::CloseLogs => {
                self.close_logs(io);
            }
            Request::MoveReplicas(all) => self.move_replicas(io, requester, &all),
            Request::Quorum(_) => unreachable!("a data shard is asked nothing of the quorum"),
            Request::Group(parts) => self.with_coordinators(io, |it, cx, owner| {
                it.handle_groups(cx, owner, requester, parts)
            }),
            body => self.with_owner(io, |owner, cx| owner.ask(cx, requester, body)),
        }
    }

    /// A reply to what the shard asked for itself and not for a call.
    fn on_reply_to_shard(&mut self, io: &mut Io<'_>, reply: Reply) {
        match reply {
            Reply::Checkpointed(settled) => self.checkpointed(io, settled),
            Reply::Quorum(reply) => self.on_quorum_reply(io, *reply),
            other => unreachable!("{other:?} answers no question of this shard"),
        }
    }

    fn on_time(&mut self, io: &mut Io<'_>) {
        self.wake_at = Instant::FAR_FUTURE;
        self.with_handlers(io, |handlers, cx, node| handlers.on_time(cx, node));
        self.with_owner(io, |owner, cx| owner.on_time(cx));
        self.with_coordinators(io, Coordinators::on_time);
        self.fetchers.peers.on_time(io.now.mono, io.effects);
        while let Some(timer) = self.timers.expired(io.now.mono) {
            match timer {
                Timer::Checkpoint => self.checkpoints_are_due(io),
                Timer::Cleaned => self.cleaned_checkpoints_are_due(io),
                Timer::Retention => self.look_for_retention(io),
                Timer::Cleaning => self.look_for_cleaning(io),
                Timer::Producers => self.expire_producers(io),
                Timer::Listen(index) => self.listen(io, index),
                Timer::InSync => self.look_for_lag(io),
                Timer::ProposeAgain => self.propose_unheard(io),
            }
        }
    }

    fn set_wake_up(&mut self, io: &mut Io<'_>) {
        let next = self.timers.next_at().into_iter().chain(self.owner.next_alarm());
        let next = next.chain(self.coordinators.next_timer(io.now.mono));
        let next = next
            .chain(self.fetchers.next_timer())
            .chain(self.handlers.next_timer(io.now.mono))
            .min();
        let is_busy = self.owner.has_work() || self.owner.has_touched();
        let next = if is_busy { io.now.mono } else { next.unwrap_or(Instant::FAR_FUTURE) };
        if next != self.wake_at {
            self.wake_at = next;
            io.effects.push(api::Effect::WakeAt(next));
        }
    }
}
