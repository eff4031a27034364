//! Routes the events of logs and log directories, and requests checkpoints.

use std::sync::Arc;

use base::{Instant, Offset, Token};
use broker_replicas::context::Context;
use broker_replicas::logs::ReplicaEvent;
use broker_replicas::setup::Setup;
use broker_services::log_dirs::LogDirEvent;
use shard_messages::{CheckpointReport, LogDirectory, LogPosition, ReplyReceiver, Request};

use super::Router;

impl Router {
    #[inline]
    pub(super) fn route_replica_events(&mut self, cx: &mut Context<'_>) {
        if self.replicas.log_manager().has_events() {
            self.on_replica_events(cx);
        }
    }

    #[inline(never)]
    fn on_replica_events(&mut self, cx: &mut Context<'_>) {
        let mut events = self.replicas.log_manager_mut().take_events();
        for event in events.drain(..) {
            self.background.on_replica_event(&event);
            match event {
                ReplicaEvent::Opened(key, directory) => {
                    self.assignments.reconcile(cx, key, directory);
                    self.on_opening_ended(cx);
                }
                ReplicaEvent::Offline(key, directory) => {
                    self.assignments.assign_if_unassigned(cx, key, directory);
                }
                ReplicaEvent::Stray(key) => {
                    self.publisher.defer(key);
                    self.publisher.wake();
                    self.apply_changes(cx);
                }
                ReplicaEvent::NameReleased => self.on_opening_ended(cx),
                ReplicaEvent::AssignDirectory(key, directory) => {
                    self.assignments.assign(cx, key, directory)
                }
                ReplicaEvent::CheckpointDue => self.request_checkpoint(cx),
                ReplicaEvent::CheckpointNeeded if self.lifecycle.is_active() => {
                    self.report_positions(cx, ReplyReceiver::TruncationCheckpoint.id(0), false);
                }
                ReplicaEvent::CheckpointNeeded => {}
                ReplicaEvent::Cleaned => self.scheduler.on_log_cleaned(),
                ReplicaEvent::FollowerChanged(key) => self.fetcher.refresh(key),
                ReplicaEvent::FollowerAppendFailed(key) => self.fetcher.back_off(cx.now.mono, key),
                ReplicaEvent::NoSpace(directory) => {
                    if !self.replicas.logs().space(directory).is_full() {
                        cx.request(Setup::PRIMARY, Token::NONE, Request::NoSpace(directory));
                    }
                    self.on_opening_ended(cx);
                }
                ReplicaEvent::DirectoryFailed(directory, error) => {
                    let request = Request::DirectoryFailed { directory, error };
                    cx.request(Setup::PRIMARY, Token::NONE, request);
                }
                ReplicaEvent::NeedsCare(key) => {
                    self.repairs.attend(cx.now.mono, self.replicas.logs(), key)
                }
                ReplicaEvent::CopyRejected(key) => {
                    self.repairs.report_to_leader(cx, &mut self.client, self.replicas.logs(), key);
                }
                ReplicaEvent::AllClosed => self.on_logs_closed(cx),
            }
        }
        self.replicas.log_manager_mut().recycle_events(events);
    }

    #[inline(never)]
    pub(super) fn advance_repairs(&mut self, cx: &mut Context<'_>) {
        self.repairs.advance(cx, &mut self.client, &mut self.replicas, self.lifecycle.is_active());
    }

    pub(super) fn route_log_dir_events(
        &mut self,
        cx: &mut Context<'_>,
        events: impl IntoIterator<Item = LogDirEvent>,
    ) {
        for event in events {
            match event {
                LogDirEvent::Updated(directories) => self.on_log_dirs(cx, directories),
                LogDirEvent::Closed => self.lifecycle.finish(cx),
            }
        }
    }

    pub(super) fn on_log_dirs(&mut self, cx: &mut Context<'_>, directories: Arc<[LogDirectory]>) {
        self.apply_disk_space(cx.now.mono, &directories);
        self.log_dirs.update(directories);
        if self.lifecycle.is_loading() {
            return self.start_when_loaded(cx);
        }
        for directory in self.log_dirs.offline() {
            self.replicas.fail_directory(cx, directory);
        }
        self.report_directories(cx);
    }

    fn apply_disk_space(&mut self, now: Instant, directories: &[LogDirectory]) {
        for (index, directory) in (0..).zip(directories) {
            self.replicas.log_manager_mut().set_space(index, directory.space);
        }
        let is_any_full = directories.iter().any(|directory| directory.space.is_full());
        let is_any_offline = directories.iter().any(|directory| directory.offline.is_some());
        self.resignations.set_enabled(now, is_any_full || is_any_offline);
        self.log_starts.set_enabled(now, is_any_full);
        self.scheduler.set_disk_full(now, is_any_full);
    }

    pub(super) fn report_directories(&mut self, cx: &mut Context<'_>) {
        let (failed, cordoned) = (self.log_dirs.offline_ids(), self.log_dirs.cordoned_ids());
        self.lifecycle.report_directories(cx, failed, cordoned, self.log_dir_manager.wants_fence());
    }

    pub(super) fn advance_deletions(&mut self, cx: &mut Context<'_>) {
        if self.lifecycle.is_active()
            && self.deletions.advance(
                cx,
                self.renamed_offset(),
                self.replicas.logs().is_recovering(),
            )
        {
            let waiter = ReplyReceiver::DeletionCheckpoint.id(0);
            match self.position_scan.start(self.renamed_offset(), waiter) {
                true => self.background.wake(),
                false => self.report_positions(cx, waiter, false),
            }
        }
    }

    /// The metadata offset up to which the directories of deleted logs have been renamed.
    fn renamed_offset(&self) -> Offset {
        let (applied, logs) = (self.publisher.applied_offset(), self.replicas.log_manager());
        self.mover
            .limit_settled(logs.oldest_pending_deletion().map_or(applied, |first| first.plus(-1)))
    }

    /// A stopping shard sends only its final report.
    fn request_checkpoint(&mut self, cx: &mut Context<'_>) {
        if self.lifecycle.is_active() {
            self.report_positions(cx, Token::NONE, false);
        }
    }

    pub(super) fn on_checkpoint_due(&mut self, cx: &mut Context<'_>, is_for_all: bool) {
        // A running scan may already have passed the cleaned log.
        let has_cleaned = !self.position_scan.is_running() && self.scheduler.take_has_cleaned();
        if self.lifecycle.is_active()
            && (is_for_all || has_cleaned || self.replicas.needs_high_watermarks())
            && !self.position_scan.start(self.renamed_offset(), Token::NONE)
        {
            let report = CheckpointReport { is_periodic: true, ..self.positions(false) };
            cx.request(Setup::PRIMARY, Token::NONE, Request::Checkpoints(report));
        }
    }

    pub(super) fn continue_position_scan(&mut self, cx: &mut Context<'_>) {
        let logs = self.replicas.log_manager();
        if let Some(scan) = self.position_scan.advance(logs, cx.setup.tuning)
            && self.lifecycle.is_active()
        {
            let (settled, is_awaited) = (scan.settled, scan.waiter != Token::NONE);
            let report = self.report_of(Some(scan.positions), false);
            let report =
                CheckpointReport { settled, is_awaited, is_periodic: !is_awaited, ..report };
            cx.request(Setup::PRIMARY, scan.waiter, Request::Checkpoints(report));
        }
    }

    pub(super) fn report_positions(&mut self, cx: &mut Context<'_>, id: Token, is_final: bool) {
        let report = CheckpointReport { is_awaited: id != Token::NONE, ..self.positions(is_final) };
        cx.request(Setup::PRIMARY, id, Request::Checkpoints(report));
    }

    fn positions(&mut self, is_final: bool) -> CheckpointReport {
        let (logs, scan) = (self.replicas.log_manager(), &mut self.position_scan);
        let positions = self.log_dirs.has_opened_logs().then(|| scan.collect_all(logs));
        // The scan's timer may have ended.
        self.background.wake();
        self.report_of(positions, is_final)
    }

    fn report_of(&self, positions: Option<Vec<LogPosition>>, is_final: bool) -> CheckpointReport {
        CheckpointReport {
            settled: self.renamed_offset(),
            positions,
            is_awaited: false,
            is_periodic: false,
            is_final,
            closed: is_final.then(|| Box::new(self.replicas.log_manager().closed_logs())),
            opened_logs: self.replicas.log_manager().opened_logs(),
        }
    }
}
