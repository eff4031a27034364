//! A Fetch within a session. It involves only the partitions that changed, and their owners.

use base::{Duration, ShardId, Token};
use broker_codecs::FetchKey;
use protocol::{ErrorCode, FetchRequest, FetchResponse};
use shard_messages::typed::SessionReply;
use shard_messages::{
    FetchMode, Fetched, Message, ReadCause, Readiness, Request, SessionFetch, SessionSlot, Tally,
};

use super::response::{self, apply_max_bytes};
use super::{implicit, locate, locate_as};
use crate::handlers::exchange::{Caches, Continuation, Exchange};
use crate::handlers::fetch_sessions::{Changes, Session, SessionError};
use crate::handlers::pending_fetch::OwnerState::{Awaited, Outdated, Updated};
use crate::handlers::pending_fetch::{Delivery, IncrementalFetch, Wait};

pub(super) type Results = Vec<(SessionSlot, Fetched)>;

pub(super) fn start(
    exchange: &mut Exchange<'_>,
    id: i32,
    mut delivery: Delivery,
    mode: FetchMode,
    wait: Wait,
    cause: ReadCause,
) {
    let received = delivery.stream().map(|it| it.received);
    let authority =
        exchange.has_authorizer().then(|| (exchange.caller(), exchange.access().version()));
    let (request, mut fetch) = (exchange.id(), exchange.caches.spare_fetches.states.take());
    if let Some(session) = exchange.caches.sessions.get(id) {
        session.reserve_changes(&mut exchange.cx.mail.spares.session_changes);
    }
    let (sessions, cx, access) = exchange.sessions();
    let session = sessions.get(id).expect("the session was just opened");
    if session.window.is_stream() && (received.is_none() || session.window.is_overrun()) {
        // The client does not follow the stream, so it would miss the records that were sent.
        return fail(exchange, SessionError::InvalidEpoch);
    }
    session.begin(request, &mode, authority);
    if mode.follower.is_some() {
        session.window.on_request(cx.now.mono, received, cx.setup.tuning);
    }
    if let Delivery::Streamed(stream) = &mut delivery {
        stream.stays_open &= session.window.sends_ahead();
    }
    if access.is_some() && mode.follower.is_none() {
        // Each read of a consumer is an entry of the audit log.
        session.expire_routes();
    }
    fetch.rejected = session.route(|key| locate_as(cx, access, &mode, key));
    if mode.is_consumer() {
        exchange.count_poll(|it| current(it, id).topics().collect());
    }
    (fetch.session, fetch.delivery, fetch.mode, fetch.wait) = (id, delivery, mode, wait);
    (fetch.cause, fetch.tally) = (cause, Tally::for_minimum(wait.bytes_min));
    if received.is_some() {
        exchange.set_open_ended();
    }
    if fetch.try_notify(exchange) {
        exchange.ensure_timer(wait.until);
        return exchange.wait(fetch);
    }
    if fetch.mode.is_consumer() && wait.bytes_min > 0 {
        fetch.reports.extend(current(exchange, id).take_kept());
        fetch.notify_exhausted(exchange);
    }
    let (now, interval) =
        (exchange.cx.now.mono, notification_interval(exchange, &fetch.mode, wait));
    fetch.owners.set(current(exchange, id).owners_due(now, interval), Awaited);
    fetch.owners.set(fetch.reports.iter().map(|(owner, _)| *owner), Updated);
    fetch.send(exchange, cause);
}

/// For how long requests may skip a quiet owner.
fn notification_interval(exchange: &Exchange<'_>, mode: &FetchMode, wait: Wait) -> Duration {
    if wait.bytes_min == 0 {
        // The update about an acknowledged record may still be on its way.
        Duration::ZERO
    } else if mode.follower.is_some() {
        // Quiet owners also hold back a follower's new offsets.
        exchange.cx.setup.repeated_fetch_interval().min(wait.until.since(exchange.cx.now.mono))
    } else {
        Duration::MAX
    }
}

impl Continuation for IncrementalFetch {
    type Request = SessionFetch;

    #[inline(always)]
    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        reply: SessionReply,
    ) {
        let session = match self.session(exchange) {
            Ok(session) => session,
            Err(error) => return self.fail(exchange, error),
        };
        let results = match reply {
            SessionReply::Report(report) => {
                self.owners.on_report(from);
                session.on_report(from, &report, false);
                report.partitions
            }
            SessionReply::Expired => return self.fail(exchange, SessionError::NotFound),
            update => match (update, self.owners.get(from), &mut self.delivery) {
                // It was read at earlier positions.
                (_, Some(Awaited), _) => return exchange.wait(self),
                (SessionReply::Changed, _, Delivery::Streamed(stream))
                | (_, Some(Outdated), Delivery::Streamed(stream)) => {
                    stream.has_changes = true;
                    return self.complete_or_wait(exchange);
                }
                (SessionReply::Update(report), ..) => {
                    self.owners.set([from], Updated);
                    session.on_report(from, &report, true);
                    report.partitions
                }
                _ => {
                    self.owners.set([from], Updated);
                    Vec::new()
                }
            },
        };
        if let Some(index) = self.reports.iter().position(|(owner, _)| *owner == from) {
            exchange.cx.mail.spares.session_results.recycle(self.reports.swap_remove(index).1);
        }
        if !results.is_empty() {
            self.reports.push((from, results));
        }
        self.complete_or_wait(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.ends_pause(exchange) {
            return self.reread_stream(exchange);
        }
        self.wait.bytes_min = 0;
        self.end_if_ignored(exchange);
        if self.owners.any(Awaited) {
            return exchange.wait(self);
        }
        if self.delivery.is_streamed() && self.session(exchange).is_ok() {
            self.route_sent(exchange);
        }
        // Owners send no update for less than `min_bytes`, or for a follower's new offsets.
        match self.session(exchange) {
            Ok(session) if self.mode.follower.is_some() => {
                self.owners.set(session.owners(), Awaited)
            }
            Ok(session) => self.owners.set(session.busy_owners(), Awaited),
            Err(error) => return self.fail(exchange, error),
        }
        self.send(exchange, ReadCause::Reread);
    }

    fn on_superseded(self: Box<Self>, caches: &mut Caches) {
        self.recycle(caches);
    }
}

impl IncrementalFetch {
    fn recycle(mut self: Box<Self>, caches: &mut Caches) {
        self.reports.clear();
        self.owners.clear();
        caches.spare_fetches.states.recycle(self);
    }

    #[cold]
    fn fail(&mut self, exchange: &mut Exchange<'_>, error: SessionError) {
        match self.delivery.take_listed() {
            Some(response) => implicit::fail(exchange, *response),
            None => fail(exchange, error),
        }
    }

    /// While the request waits, the session can be closed, or continued on another connection.
    pub(super) fn session<'a>(
        &self,
        exchange: &'a mut Exchange<'_>,
    ) -> Result<&'a mut Session, SessionError> {
        let request = Some(exchange.id());
        let session = exchange.caches.sessions.get(self.session).ok_or(SessionError::NotFound)?;
        (session.request() == request).then_some(session).ok_or(SessionError::InvalidEpoch)
    }

    /// Passes a follower's acknowledgement to the session's only owner, if that need not reply. The
    /// reply would usually say only that there are no further records.
    fn try_notify(&self, exchange: &mut Exchange<'_>) -> bool {
        if self.mode.follower.is_none() || self.wait.bytes_min != 1 || !self.rejected.is_empty() {
            return false;
        }
        let Exchange { cx, caches, .. } = exchange;
        let session = caches.sessions.get(self.session).expect("the session was just opened");
        let taken = session.take_notification(cx.now.mono, &mut cx.mail.spares.session_changes);
        let Some((owner, changes)) = taken else { return false };
        cx.mail.charge_work(cx.setup.shard, changes.len());
        exchange.notify(owner, self.request_for(changes));
        true
    }

    /// Passes a consumer's new positions to the owners that have no further records, and lets them
    /// sleep. One that gets records meanwhile sees this message, or this shard sees its change.
    fn notify_exhausted(&self, exchange: &mut Exchange<'_>) {
        let Exchange { cx, caches, .. } = exchange;
        let session = caches.sessions.get(self.session).expect("the session was just opened");
        for (owner, changes) in session.take_exhausted() {
            let changes = std::mem::replace(changes, cx.mail.spares.session_changes.take());
            cx.mail.charge_work(cx.setup.shard, changes.len());
            let body = Request::Session(self.request_for(changes));
            cx.mail.send_lazily(cx.effects, owner, Message::Request { id: Token::NONE, body });
        }
    }

    /// The first request to a session's only owner.
    #[inline(always)]
    fn request_for(&self, changes: Changes) -> SessionFetch {
        SessionFetch {
            session: self.session,
            changes,
            mode: self.mode.clone(),
            cause: self.cause,
            bytes_min: self.wait.bytes_min,
            tally: self.tally.clone(),
            is_shared: false,
            stays_open: self.delivery.stays_open(),
            until: self.wait.until,
        }
    }

    /// Sends a request to each awaited owner.
    #[inline(never)]
    pub(super) fn send(self: Box<Self>, exchange: &mut Exchange<'_>, cause: ReadCause) {
        for owner in self.owners.awaited() {
            let spare = exchange.cx.mail.spares.session_changes.take();
            let session = current(exchange, self.session);
            let changes = session.take_changes(owner, spare);
            let is_shared = session.owners().len() > 1 || !self.rejected.is_empty();
            let fetch = SessionFetch { cause, is_shared, ..self.request_for(changes) };
            exchange.cx.mail.charge_work(exchange.cx.setup.shard, fetch.changes.len());
            exchange.send::<Self>(owner, fetch);
        }
        self.complete_or_wait(exchange);
    }

    #[inline(always)]
    pub(super) fn complete_or_wait(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.owners.any(Awaited) {
            return exchange.wait(self);
        }
        let mut readiness =
            if self.rejected.is_empty() { Readiness::NONE } else { Readiness::IMMEDIATE };
        for (_, results) in &self.reports {
            for (_, fetched) in results {
                readiness += fetched.readiness;
            }
        }
        let is_enough = readiness.reaches(self.wait.bytes_min);
        if !is_enough && self.tally.is_some() {
            self.check_tally(exchange);
        }
        if let Some(stream) = self.delivery.stream()
            && (is_enough || stream.has_changes || self.owners.any(Updated))
        {
            if self.pauses(exchange, readiness) {
                return exchange.wait(self);
            }
            if !is_enough {
                return self.reread_stream(exchange);
            }
        }
        if is_enough {
            if readiness == Readiness::IMMEDIATE && self.follow_moves(exchange) {
                let cause = self.cause;
                return self.send(exchange, cause);
            }
            return self.finish(exchange);
        }
        exchange.ensure_timer(self.wait.until);
        if !self.owners.any(Updated) {
            return exchange.wait(self);
        }
        self.owners.await_updated();
        self.send(exchange, ReadCause::Reread);
    }

    /// Has the owners read again if they may have enough together. Their reports are older.
    #[inline(never)]
    fn check_tally(&mut self, exchange: &mut Exchange<'_>) {
        if !self.tally.as_mut().is_some_and(Tally::restart_if_reached) {
            return;
        }
        match &mut self.delivery {
            Delivery::Streamed(stream) => stream.has_changes = true,
            _ => self.owners.set(current(exchange, self.session).busy_owners(), Updated),
        }
    }

    /// Routes the partitions that have moved to other shards. Returns whether there are any.
    #[cold]
    fn follow_moves(&mut self, exchange: &mut Exchange<'_>) -> bool {
        let (sessions, cx, access) = exchange.sessions();
        let session = sessions.get(self.session).expect("the session was found in this step");
        let locate = |key: &FetchKey| locate_as(cx, access, &self.mode, key);
        let mut has_moved = false;
        for (slot, fetched) in self.reports.iter().flat_map(|(_, results)| results) {
            if fetched.error == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && let Some(Ok((_, owner))) = session.key(*slot).map(locate)
            {
                has_moved |= session.follow_move(*slot, owner);
            }
        }
        if has_moved {
            self.rejected = session.route(locate);
            self.owners.set(session.owners_due(cx.now.mono, Duration::MAX), Awaited);
            self.owners.forget_outdated();
        }
        has_moved
    }

    #[inline(never)]
    fn finish(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if let Some(response) = self.delivery.take_listed() {
            self.finish_implicit(exchange, *response);
            return self.recycle(exchange.caches);
        }
        if self.mode.follower.is_none() && !exchange.admit_fetch() {
            return response::send_empty(exchange, self.session);
        }
        let cached_bytes_max = exchange.cached_bytes_max(&self.mode);
        let mut results = self.merge_reports(exchange, cached_bytes_max);
        if !self.delivery.is_streamed() {
            let all = results.iter_mut().map(|(_, fetched)| fetched);
            apply_max_bytes(all, self.mode.bytes_max, cached_bytes_max);
        } else if !self.fit_into_window(exchange, &mut results) {
            return exchange.wait(self);
        }
        let mut response =
            response::start(exchange, self.session, self.mode.read_committed, results.len());
        let (now, mut bytes) = (exchange.cx.now.mono, 0);
        let session = current(exchange, self.session);
        let (is_streamed, is_replica) = (self.delivery.is_streamed(), self.mode.follower.is_some());
        for (slot, fetched) in &results {
            if let Some(key) = session.include(*slot, fetched, is_streamed) {
                bytes += fetched.bytes;
                response.partitions.push((key.clone(), fetched));
            }
        }
        if is_replica {
            session.window.on_response(now, bytes);
        }
        let send = |exchange: &mut Exchange<'_>| response::send(exchange, &response, is_replica);
        let stays_open = if self.delivery.stays_open() && !session.window.is_full() {
            exchange.respond_and_continue(send)
        } else {
            send(exchange);
            false
        };
        response::recycle(exchange, response);
        exchange.cx.mail.spares.session_results.recycle(results);
        if stays_open {
            self.continue_stream(exchange, bytes)
        } else {
            self.recycle(exchange.caches)
        }
    }

    /// Takes all results. They are sorted only if their order decides which records are sent.
    #[inline(always)]
    fn merge_reports(&mut self, exchange: &mut Exchange<'_>, cached_bytes_max: u32) -> Results {
        if self.delivery.stays_open() {
            self.owners.set(self.reports.iter().map(|(owner, _)| *owner), Outdated);
        }
        let mut results = self.reports.pop().map(|(_, results)| results).unwrap_or_default();
        results.reserve(self.reports.iter().map(|(_, report)| report.len()).sum());
        while let Some((_, mut report)) = self.reports.pop() {
            results.append(&mut report);
            exchange.cx.mail.spares.session_results.recycle(report);
        }
        let (mut bytes, mut is_unusual) = (0, !self.rejected.is_empty());
        for (_, fetched) in &results {
            bytes += u64::from(fetched.bytes);
            is_unusual |= fetched.error.is_error() | fetched.exceeds_limit;
        }
        if is_unusual {
            self.add_errors(exchange, &mut results);
        }
        let session = current(exchange, self.session);
        let room = self.mode.bytes_max.saturating_sub(session.window.bytes().unwrap_or(0));
        let room = room.min(cached_bytes_max);
        if bytes > room.into() || (is_unusual && results.iter().any(|(_, it)| it.exceeds_limit)) {
            results.sort_by_cached_key(|(slot, _)| session.rank(*slot));
        }
        results
    }

    /// Refines the owners' errors, and adds the partitions that have no route.
    #[cold]
    fn add_errors(&mut self, exchange: &mut Exchange<'_>, results: &mut Results) {
        for (slot, fetched) in results.iter_mut().filter(|(_, it)| it.error.is_error()) {
            // An owner does not know why a partition has left it.
            let key = current(exchange, self.session).key(*slot).cloned();
            if let Some(Err(code)) = key.map(|key| locate(exchange, &self.mode, &key)) {
                fetched.error =
                    deletion_error(exchange, self.session, &self.mode, *slot).unwrap_or(code);
            }
        }
        for (slot, mut fetched) in std::mem::take(&mut self.rejected) {
            let error = deletion_error(exchange, self.session, &self.mode, slot);
            fetched.error = error.unwrap_or(fetched.error);
            results.push((slot, fetched));
        }
    }
}

/// As in Kafka, a session looks up a deleted topic by the name that its id had.
#[cold]
fn deletion_error(
    exchange: &mut Exchange<'_>,
    id: i32,
    mode: &FetchMode,
    slot: SessionSlot,
) -> Option<ErrorCode> {
    let key = current(exchange, id).deleted_key(slot)?;
    Some(locate(exchange, mode, &key).err().unwrap_or(ErrorCode::INCONSISTENT_TOPIC_ID))
}

pub(super) fn current<'a>(exchange: &'a mut Exchange<'_>, id: i32) -> &'a mut Session {
    exchange.caches.sessions.get(id).expect("the session was found earlier in this step")
}

pub(super) fn fail(exchange: &mut Exchange<'_>, error: SessionError) {
    let response = FetchResponse { error_code: error.code(), ..Default::default() };
    exchange.respond::<FetchRequest>(response);
}
