//! Starts and stops the components. `Lifecycle` has the stages.

use base::{Instant, Token};
use broker_replicas::context::Context;
use shard_messages::{Published, Request};

use super::Router;

impl Router {
    /// The logs on disk match the primary shard's metadata, so every shard opens them by that. By
    /// its own it could miss a log, which would then be neither deleted nor a stray.
    pub(super) fn start_when_loaded(&mut self, cx: &mut Context<'_>) {
        let Some(view) = cx.view.filter(|_| self.log_dirs.is_loaded()) else { return };
        let offset = |view: &Published| view.image.provenance().last_offset;
        if self.first_view.as_ref().is_some_and(|first| offset(first) > offset(view)) {
            return;
        }
        let first = self.first_view.take();
        let first = first.as_deref().unwrap_or(view);
        self.lifecycle.on_loaded(cx.setup);
        self.reload_config(cx, &view.image);
        self.publisher.start(first);
        self.apply_due_changes(cx, first);
        self.log_dirs.on_logs_opened();
        self.publisher.wake();
        self.apply_due_changes(cx, view);
        self.on_opening_ended(cx);
        self.scheduler.start(cx.now.mono, self.config.current(), cx.setup.is_primary());
        self.acceptor.start(cx);
        self.advance_registration(cx);
    }

    /// A log may have opened, failed or run out of space.
    pub(super) fn on_opening_ended(&mut self, cx: &mut Context<'_>) {
        self.advance_deletions(cx);
        self.advance_start(cx);
    }

    /// The listeners are bound once all shards have opened their logs. The broker asks to be
    /// unfenced only after each shard's first damage report, so that waits for both.
    pub(super) fn advance_start(&mut self, cx: &mut Context<'_>) {
        if self.lifecycle.is_loading() || self.replicas.logs().is_recovering() {
            return;
        }
        self.acceptor.report_logs_opened(cx);
        if self.acceptor.is_listening(cx.setup)
            && let Some(requester) = self.lifecycle.take_damage_request()
        {
            self.replicas.handle_request(cx, requester, Request::Damage);
        }
    }

    /// Registers once the ports are known, and serves once the broker is unfenced.
    pub(super) fn advance_registration(&mut self, cx: &mut Context<'_>) {
        if let Some(endpoints) = self.acceptor.take_endpoints(cx.setup) {
            let dirs = &self.log_dirs;
            self.lifecycle.register(cx, endpoints, dirs.previous_broker_epoch(), dirs.online_ids());
        }
        if self.lifecycle.may_run(cx) {
            self.lifecycle.run(cx.setup);
            self.acceptor.open(cx);
        }
    }

    pub(super) fn close_logs(&mut self, cx: &mut Context<'_>) {
        if let Some(view) = cx.view.filter(|_| self.lifecycle.is_active()) {
            // The next start would take a log that is still to be deleted for a stray.
            self.publisher.lift_limit();
            self.apply_due_changes(cx, view);
            while self.publisher.drain_deadline().is_some() {
                self.end_drains(Instant::FAR_FUTURE);
                self.apply_due_changes(cx, view);
            }
        }
        if self.lifecycle.begin_closing(cx) {
            self.acceptor.close(cx);
            self.log_dir_manager.begin_shutdown(self.lifecycle.broker_epoch());
            self.fetcher.stop();
            self.client.close(cx);
            self.replicas.close_all(cx);
        }
    }

    pub(super) fn on_logs_closed(&mut self, cx: &mut Context<'_>) {
        // Connections close last, so that the writes in progress get their responses.
        self.handlers.server_mut().close_all(cx.now.mono, cx.effects);
        self.report_positions(cx, Token::NONE, true);
        self.lifecycle.on_logs_closed(cx);
    }
}
