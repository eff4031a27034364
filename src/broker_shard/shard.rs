//! A data shard as a machine: its steps, turns and wake-ups.

use std::sync::Arc;

use base::{Duration, Instant, Now, Random};
use broker_replicas::context::Context;
use broker_replicas::files::PendingFileSteps;
use broker_replicas::mail::Mail;
use broker_replicas::setup::Setup;
use io_api::{Effect, Effects, Event, FileOutcome, IoRates, IoSample, Machine, SocketId, Token};
use protocol::health::OBSERVER_PAUSE;
use shard_messages::{Message, Published};

use crate::handlers::apis::ApiTable;
use crate::router::Router;

/// A data shard: client connections, replicas and coordinators on one core.
#[derive(Debug)]
pub struct Shard {
    setup: Setup,
    view: Option<Arc<Published>>,
    mail: Mail,
    files: PendingFileSteps,
    /// The wake-up that the driver has been asked for.
    wake_at: Instant,
    /// When the next turn is due at the latest. A much later one follows a pause.
    due_at: Instant,
    /// Whether this turn has done more than account for sent bytes.
    has_turn_work: bool,
    router: Router,
}

impl Shard {
    /// Creates a shard. It starts when it receives the first metadata image.
    pub fn new(setup: Setup, apis: &'static ApiTable, random: Random) -> Self {
        Self {
            view: None,
            mail: Mail::new(setup.shard),
            files: PendingFileSteps::default(),
            wake_at: Instant::FAR_FUTURE,
            due_at: Instant::FAR_FUTURE,
            has_turn_work: false,
            router: Router::new(&setup, apis, random),
            setup,
        }
    }

    #[inline(never)]
    fn on_event(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        self.has_turn_work = true;
        if let Event::Mesh { message: Message::Published(view), .. } = event {
            let old = self.view.replace(view);
            let (router, cx) = &mut self.split(now, effects);
            router.on_metadata(cx, old.as_deref());
            return router.drain(cx);
        }
        if matches!(event, Event::WakeUp) {
            self.wake_at = Instant::FAR_FUTURE;
        }
        let (router, cx) = &mut self.split(now, effects);
        router.attribute_time(&event);
        router.on_event(cx, event);
        router.drain(cx);
    }

    #[inline(never)]
    fn on_file(
        &mut self,
        now: Now,
        token: Token,
        outcome: FileOutcome,
        effects: &mut Effects<Message>,
    ) {
        self.has_turn_work = true;
        let (router, cx) = &mut self.split(now, effects);
        router.on_file(cx, token, outcome);
        router.drain(cx);
    }

    #[inline(never)]
    fn finish_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        let (router, cx) = &mut self.split(now, effects);
        router.end_of_turn(cx);
        cx.mail.end_of_turn();
        let next = if cx.mail.has_local() { now.mono } else { router.next_timer(now.mono) };
        self.due_at = next.max(now.mono);
        if std::mem::replace(&mut self.wake_at, next) != next {
            effects.push(Effect::WakeAt(next));
        }
    }

    fn split<'a>(
        &'a mut self,
        now: Now,
        effects: &'a mut Effects<Message>,
    ) -> (&'a mut Router, Context<'a>) {
        let Self { setup, view, mail, files, router, due_at, .. } = self;
        if *due_at < now.mono && now.mono.since(*due_at) > OBSERVER_PAUSE {
            router.replicas.on_resumed(now.mono);
            router.handlers.on_resumed(now.mono);
        }
        let (view, image) = (view.as_deref(), view.as_ref().map(|view| &*view.image));
        (router, Context { now, effects, mail, files, setup, view, image, last_topic: None.into() })
    }
}

impl Machine for Shard {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match &event {
            Event::Sent { bytes, .. } => self.router.checks.traffic_bytes += bytes,
            Event::Received { bytes, .. } => self.router.checks.traffic_bytes += bytes.len() as u64,
            _ => {}
        }
        match event {
            Event::Sent { socket, bytes }
                if !self.router.handlers.sent(now.mono, socket, bytes) => {}
            Event::File { token, outcome } => self.on_file(now, token, outcome, effects),
            event => self.on_event(now, event, effects),
        }
    }

    /// A wide request has a write for each partition.
    fn step_written(&mut self, now: Now, tokens: &[Token], effects: &mut Effects<Message>) {
        self.has_turn_work = true;
        let (router, cx) = &mut self.split(now, effects);
        for &token in tokens {
            router.on_file(cx, token, FileOutcome::Done(Ok(())));
            router.drain(cx);
        }
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        if std::mem::take(&mut self.has_turn_work) {
            self.finish_turn(now, effects);
        }
    }

    fn receive_window(&self, socket: SocketId) -> usize {
        self.router.handlers.server().receive_window(socket)
    }

    fn times_turns(&self) -> bool {
        self.router.handlers.server().quotas().measures_time()
    }

    fn turn_took(&mut self, duration: Duration) {
        if let Some(time) = self.router.handlers.server_mut().quotas_mut().time() {
            time.turn_took(duration);
        }
    }

    fn sample_busy_time(&mut self, now: Instant, total: Duration) {
        self.router.sample_busy_time(&self.setup, now, total);
        let (setup, image) = (&self.setup, self.view.as_ref().map(|view| &*view.image));
        self.router.handlers.server_mut().record(&setup.shared.recorder, setup.shard, image);
    }

    fn expects_requests(&self, now: Instant) -> bool {
        self.router.expects_requests(now)
    }

    fn on_writable(&mut self, now: Instant, socket: SocketId) {
        self.router.handlers.server_mut().writable(now, socket);
    }

    fn schedule_io(&mut self, now: Instant, sample: &IoSample) -> Option<&IoRates> {
        Some(self.router.replicas.log_manager_mut().schedule_io(&self.setup, now, sample))
    }

    fn held(&self) -> Vec<(&'static str, u64)> {
        self.router.held()
    }

    fn take_visits(&self) -> usize {
        self.router.replicas.take_visits()
    }
}
