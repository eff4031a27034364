//! Builds and publishes the shard's report (decision 0032).
//!
//! Groups, share partitions and replicas are visited in slices, one per turn. The last turn copies
//! the rest at once: the topics' counters and the histograms that have changed.
//! Publishing then frees the previous report on the core, unless a reader still holds it.

use std::sync::Arc;

use base::Instant;
use broker_replicas::context::Context;
use broker_replicas::replicas::ReplicaManager;
use broker_replicas::setup::Setup;
use broker_services::cluster::Lifecycle;
use broker_services::coordinators::{Coordinators, GroupCursor, ShareCursor};
use broker_services::log_dirs::{LogDirManager, LogDirs};
use broker_services::share::{DeadLetterWriter, SharePartitions};
use broker_services::tiering::Tiering;
use io_api::Effect;
use quota::Survey;
use telemetry::{DataReport, LogDirReport, QuotaReport, Schedule, ShardLoad, TrafficHistory};

use crate::handlers::Handlers;

/// The components that a report describes.
pub(crate) struct Sources<'a> {
    pub(crate) load: &'a ShardLoad,
    pub(crate) handlers: &'a mut Handlers,
    pub(crate) replicas: &'a mut ReplicaManager,
    pub(crate) shares: &'a SharePartitions,
    pub(crate) coordinators: &'a Coordinators,
    pub(crate) dead_letters: &'a DeadLetterWriter,
    pub(crate) lifecycle: &'a Lifecycle,
    pub(crate) log_dirs: &'a LogDirs,
    pub(crate) log_dir_manager: &'a LogDirManager,
    pub(crate) tiering: Option<&'a Tiering>,
}

#[derive(Debug)]
enum Stage {
    /// Offsets come first: a lag is never computed from one newer than the high watermark.
    Groups(GroupCursor),
    ShareOffsets(ShareCursor),
    LedSharePartitions(usize),
    Quotas(Box<Survey>),
    Replicas,
    Tiering(usize),
    Rest,
}

#[derive(Debug)]
pub(crate) struct Reporter {
    schedule: Schedule,
    draft: Option<(Box<DataReport>, Stage)>,
    /// The length of the last list of replicas. Growing a list would copy it within one turn.
    listed_replicas: usize,
    traffic: TrafficHistory,
}

impl Reporter {
    pub(crate) fn new(setup: &Setup) -> Self {
        Self {
            schedule: Schedule::new(setup.report_interval),
            draft: None,
            listed_replicas: 0,
            traffic: TrafficHistory::default(),
        }
    }

    pub(crate) fn traffic(&self) -> &TrafficHistory {
        &self.traffic
    }

    pub(crate) fn is_listing_groups(&self) -> bool {
        matches!(self.draft, Some((_, Stage::Groups(_))))
    }

    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.draft.is_some() { Some(now) } else { self.schedule.next_timer(now) }
    }

    /// Does one slice of the work, if a report is due.
    pub(crate) fn end_of_turn(&mut self, cx: &mut Context<'_>, sources: Sources<'_>) {
        if self.draft.is_none() && self.schedule.take_due(cx.now.mono) {
            let partitions = Vec::with_capacity(self.listed_replicas);
            let (shard, (disks, compaction)) =
                (cx.setup.shard, sources.replicas.log_manager().disk_work(cx));
            let report = DataReport { shard, partitions, disks, compaction, ..Default::default() };
            self.draft = Some((Box::new(report), Stage::Groups(GroupCursor::default())));
        }
        let Some((mut report, stage)) = self.draft.take() else { return };
        let next = match stage {
            Stage::Groups(cursor) => {
                let cursor =
                    sources.coordinators.report_groups(cx.now.wall_ms, cursor, &mut report.groups);
                cursor.map_or(Stage::ShareOffsets(ShareCursor::default()), Stage::Groups)
            }
            Stage::ShareOffsets(cursor) => {
                let offsets = &mut report.share_offsets;
                let cursor =
                    sources.coordinators.report_share_offsets(cx.now.wall_ms, cursor, offsets);
                cursor.map_or(Stage::LedSharePartitions(0), Stage::ShareOffsets)
            }
            Stage::LedSharePartitions(from) => {
                let cursor = sources.shares.list(from, cx.setup.tuning, &mut report);
                match cursor {
                    Some(cursor) => Stage::LedSharePartitions(cursor),
                    None if cx.setup.is_primary()
                        && !sources.handlers.server().quotas().is_empty() =>
                    {
                        Stage::Quotas(Box::default())
                    }
                    None => Stage::Replicas,
                }
            }
            Stage::Quotas(survey) => survey_quotas(cx, sources.handlers, survey, &mut report),
            Stage::Replicas => {
                let traffic = sources.handlers.topic_traffic();
                let count = |topic, counters| traffic.add(cx.image, topic, counters);
                let is_complete = sources.replicas.report(cx, &mut report, count);
                if is_complete { Stage::Tiering(0) } else { Stage::Replicas }
            }
            Stage::Tiering(from) if let Some(tiering) = sources.tiering => {
                let cursor =
                    tiering.report(sources.replicas, from, report.tiering.get_or_insert_default());
                cursor.map_or(Stage::Rest, Stage::Tiering)
            }
            Stage::Tiering(_) | Stage::Rest => {
                self.listed_replicas = report.partitions.len();
                complete(cx, sources, &mut report);
                self.traffic.record(report.wall_ms, report.all_topics);
                return cx.effects.push(Effect::Report(Arc::new(*report)));
            }
        };
        self.draft = Some((report, next));
    }
}

fn survey_quotas(
    cx: &Context<'_>,
    handlers: &Handlers,
    mut survey: Box<Survey>,
    report: &mut DataReport,
) -> Stage {
    if !handlers.server().quotas().survey(cx.now.mono, &mut survey) {
        return Stage::Quotas(survey);
    }
    report.quotas_omitted = survey.omitted;
    report.quotas.extend(survey.listed.into_iter().flatten().map(|it| QuotaReport {
        quota: it.kind.name(),
        user: it.entity.user.unwrap_or_default(),
        client_id: it.entity.client_id.unwrap_or_default(),
        rate: it.rate,
        limit: it.limit,
        throttle_time: it.throttle_time,
    }));
    Stage::Replicas
}

fn complete(cx: &Context<'_>, sources: Sources<'_>, report: &mut DataReport) {
    report.wall_ms = cx.now.wall_ms;
    report.load = sources.load.clone();
    report.state = sources.lifecycle.broker_state();
    report.server = sources.handlers.server_mut().report(cx.now, cx.image);
    report.followers = sources.handlers.report_followers(cx);
    report.share_partitions = sources.shares.report(sources.handlers.share_session_counts());
    (report.topics, report.all_topics) = sources.handlers.topic_traffic().report(cx.now.wall_ms);
    sources.coordinators.report_totals(report);
    report.dead_letters = sources.dead_letters.counts();
    let directories = (0..).zip(cx.setup.log_directories.iter()).map(|(index, directory)| {
        // Until they are loaded, only a failure at startup is known, and the primary's space.
        let found = sources.log_dirs.all().get(usize::from(index));
        let is_online = found.map_or(&directory.offline, |it| &it.offline).is_none();
        let is_full =
            sources.log_dir_manager.is_full(index) || found.is_some_and(|it| it.space.is_full());
        LogDirReport { path: directory.path.clone(), is_online, is_full }
    });
    report.log_dirs = directories.collect();
}
