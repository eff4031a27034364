//! Continuous balancing on the active controller (decision 0057).
//!
//! | Stage | Work of one turn | Next |
//! |---|---|---|
//! | Idle | none | Surveying, once a second while there is something to do |
//! | Surveying | a slice of the partitions; then a step of the execution | Planning or Idle |
//! | Planning | a slice of the model or of the plan | Queueing, or Idle without moves |
//! | Queueing | a slice of the moves | Idle |

mod cluster;
pub mod messages;
mod planning;
mod settings;
mod stability;
mod survey;
#[cfg(test)]
mod tests;
mod usage;

use std::sync::Arc;

use balancer::execution::{Action, Execution, Owner, Progress, Stall, Task};
pub use balancer::records::PLAN_RESOURCE;
use base::{Duration, Instant, NodeId, Offset, SortedSet, Uuid};
use metadata::{Image, VersionedRecord};
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, ErrorCode};

use crate::Params;
use crate::placement::can_take_partitions;
use cluster::Cluster;
use planning::{Moves, Planning, Trouble};
use settings::Settings;
use stability::Stability;
use survey::{Findings, Survey};
use usage::Usage;

/// The longest time between two steps of the execution.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two requests for sizes while moves run.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// What the balancer is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The last plan had no moves.
    Balanced,
    /// It begins no move, because the cluster is changing.
    Waiting(Arc<str>),
    /// It has yet to check the cluster after a change.
    Planning,
    /// Moves are in progress.
    Moving,
    /// It has moves that cannot begin, or all that run are stalled.
    Paused(Arc<str>),
    /// Something must move, but no plan exists.
    Blocked(Arc<str>),
}

impl State {
    /// Its name in logs, metrics and JSON, and the reason.
    pub fn describe(&self) -> (&'static str, Option<&Arc<str>>) {
        match self {
            Self::Balanced => ("balanced", None),
            Self::Waiting(reason) => ("waiting", Some(reason)),
            Self::Planning => ("planning", None),
            Self::Moving => ("moving", None),
            Self::Paused(reason) => ("paused", Some(reason)),
            Self::Blocked(reason) => ("blocked", Some(reason)),
        }
    }
}

#[derive(Debug)]
enum Stage {
    Idle,
    Surveying(Box<Survey>),
    Planning(Box<Planning>),
    Queueing(Moves),
}

/// The continuous mode, for one leader epoch. A successor rebuilds its state from the metadata.
#[derive(Debug)]
pub struct Balancer {
    settings: Settings,
    stage: Stage,
    state: State,
    execution: Execution,
    usage: Usage,
    stability: Stability,
    /// Whether a survey has looked for the moves of earlier controllers.
    has_recovered: bool,
    /// The log directories that were above the limit at the last step.
    nearly_full: SortedSet<(NodeId, Uuid)>,
    /// Whether a move between directories has failed to relieve one of them.
    is_relocation_stuck: bool,
    step_at: Instant,
    plan_at: Instant,
    /// The round of reports that the next plan waits for.
    awaited_round: Option<u64>,
}

impl Balancer {
    /// `activation` is an offset of this controller's epoch.
    pub fn new(now: Instant, params: &Params, image: &Image, activation: Offset) -> Self {
        let settings = Settings::of(params, image);
        Self {
            execution: Execution::new(Owner::Controller, settings.limits),
            settings,
            stage: Stage::Idle,
            state: State::Planning,
            usage: Usage::new(activation),
            stability: Stability::new(now, image),
            has_recovered: false,
            nearly_full: SortedSet::new(),
            is_relocation_stuck: false,
            step_at: now,
            plan_at: now,
            awaited_round: None,
        }
    }

    /// Takes the sizes from a heartbeat, and adds instructions to its response.
    pub fn on_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        if self.is_running() && response.error_code == ErrorCode::NONE && !response.is_fenced {
            self.usage.on_heartbeat(request, response);
        }
    }

    /// When [`Self::poll`] has work. While the mode is off, the periodic tasks' timers suffice to
    /// notice that it was switched on.
    pub fn next_timer(&self) -> Option<Instant> {
        match self.stage {
            Stage::Idle => self.is_running().then_some(self.step_at),
            _ => Some(Instant::ZERO),
        }
    }

    /// None while the mode is off and has no moves left.
    pub fn status(&self) -> Option<(&State, Progress)> {
        self.is_running().then(|| (&self.state, self.execution.progress()))
    }

    /// Does one slice of work. The records must be appended to `image` as one batch.
    pub fn poll(&mut self, now: Instant, params: &Params, image: &Image) -> Vec<VersionedRecord> {
        if matches!(self.stage, Stage::Idle) && self.step_at <= now {
            self.begin_survey(now, params, image);
        }
        match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Idle => {}
            Stage::Surveying(mut survey) => {
                let cluster = Cluster::new(params, image, &self.usage);
                match survey.advance(now, &cluster, &mut self.execution) {
                    Some(findings) => return self.step(now, params, image, findings),
                    None => self.stage = Stage::Surveying(survey),
                }
            }
            Stage::Planning(mut planning) => {
                match planning.advance(params, &self.settings, &self.usage) {
                    None => self.stage = Stage::Planning(planning),
                    Some(result) => self.on_planned(now, result),
                }
            }
            Stage::Queueing(mut moves) => {
                self.execution.submit(moves.next_slice(self.settings.tuning));
                self.step_at = now;
                if moves.len() > 0 {
                    self.stage = Stage::Queueing(moves);
                }
            }
        }
        Vec::new()
    }

    fn is_running(&self) -> bool {
        self.settings.is_enabled || (self.has_recovered && !self.execution.is_finished())
    }

    fn begin_survey(&mut self, now: Instant, params: &Params, image: &Image) {
        self.update_settings(now, params, image);
        self.stability.observe(now, image);
        self.step_at = now + self.settings.interval.min(STEP_INTERVAL);
        if self.is_running() || !self.has_recovered {
            let nearly_full = self.nearly_full.iter().map(|it| it.0).collect();
            self.stage = Stage::Surveying(Box::new(Survey::new(!self.has_recovered, nearly_full)));
        } else {
            self.usage.clear();
        }
    }

    fn update_settings(&mut self, now: Instant, params: &Params, image: &Image) {
        if self.settings.update(params, image) {
            self.execution.set_limits(self.settings.limits);
            self.discard_plan();
            self.plan_at = self.plan_at.min(now + self.settings.pause_after_moves());
        }
    }

    fn discard_plan(&mut self) {
        self.execution.clear_queue();
        self.awaited_round = None;
    }

    fn step(
        &mut self,
        now: Instant,
        params: &Params,
        image: &Image,
        findings: Findings,
    ) -> Vec<VersionedRecord> {
        self.has_recovered = true;
        self.update_settings(now, params, image);
        self.usage.retain_active(image);
        let nearly_full = self.usage.above(self.settings.disk_percent_max);
        self.stability.observe(now, image);
        self.stability.on_survey(now, &findings);
        let hold = self.stability.hold(now, &self.settings, image);
        if hold.is_some() || !nearly_full.is_subset(&self.nearly_full) {
            self.discard_plan();
        }
        self.nearly_full = nearly_full;
        self.cancel_stuck_relocations();
        let lost = self.stability.lost(now, &self.settings);
        self.execution.cancel_where(|task, stall| is_futile(image, &lost, task, stall));
        let is_paused = findings.below_min_isr.is_some();
        let cluster = Cluster::new(params, image, &self.usage).paused_by(findings.below_min_isr);
        let actions = self.execution.step(now, &cluster);
        let records = self.perform(params, image, actions);
        if self.is_running() {
            self.after_step(now, image, hold, lost, is_paused);
        }
        records
    }

    /// A log that cannot open without space cannot change its directory, but it can be recreated
    /// on another broker.
    fn cancel_stuck_relocations(&mut self) {
        let is_stuck = |task: &Task, stall: Option<&Stall>| {
            let Some(Stall::NotCatchingUp(broker)) = stall else { return false };
            task.from.contains(broker) && self.nearly_full.iter().any(|it| it.0 == *broker)
        };
        if self.execution.cancel_where(is_stuck) {
            self.is_relocation_stuck = true;
            self.discard_plan();
        }
        self.is_relocation_stuck &= !self.nearly_full.is_empty();
    }

    fn perform(
        &mut self,
        params: &Params,
        image: &Image,
        actions: Vec<Action>,
    ) -> Vec<VersionedRecord> {
        let mut records = Vec::new();
        for action in actions {
            if let Action::MoveToDirectory(partition, broker, directory) = &action {
                self.usage.request_move(image, partition, *broker, directory);
            } else if let Err(error) = cluster::write(params, image, &action, &mut records) {
                tracing::warn!(?action, ?error, "a balancing action was rejected");
                match action {
                    Action::Reassign(partition, _) => self.execution.reject(&partition),
                    // No move may begin without its throttle.
                    Action::Configure(..) => return Vec::new(),
                    _ => {}
                }
            }
        }
        records
    }

    /// Publishes the state, and plans again once no move advances.
    fn after_step(
        &mut self,
        now: Instant,
        image: &Image,
        hold: Option<String>,
        lost: Vec<NodeId>,
        is_paused: bool,
    ) {
        let progress = self.execution.progress();
        if progress.running.iter().any(|(_, stall)| stall.is_none()) {
            (self.plan_at, self.awaited_round) = (now + self.settings.pause_after_moves(), None);
        }
        let is_busy = !self.execution.is_finished();
        let interval = self.settings.interval;
        if is_busy || hold.is_some() {
            self.usage
                .refresh(now, if is_busy { interval.min(PROGRESS_INTERVAL) } else { interval });
        }
        if let Some(reason) = hold {
            return self.set_state(State::Waiting(reason.into()));
        }
        let mut state = match (obstacle(&progress), &self.state) {
            (Some(reason), _) => State::Paused(reason.into()),
            _ if !progress.running.is_empty() => State::Moving,
            (_, State::Balanced | State::Blocked(_)) => self.state.clone(),
            _ => State::Planning,
        };
        if self.plan_at <= now {
            let round = *self.awaited_round.get_or_insert_with(|| {
                self.plan_at = now;
                self.usage.refresh(now, Duration::ZERO)
            });
            match self.usage.missing(image, round) {
                None => {
                    let running = self.execution.running().map(|it| it.partition.clone());
                    let trouble = Trouble {
                        has_full_disk: !self.nearly_full.is_empty(),
                        is_paused,
                        failed_disks: self.stability.failed_disks(now, &self.settings),
                        is_relocation_stuck: self.is_relocation_stuck,
                    };
                    let planning = Planning::new(image.clone(), lost, trouble, running.collect());
                    self.stage = Stage::Planning(Box::new(planning));
                }
                Some(broker) if now.since(self.plan_at) >= usage::REPORT_TIMEOUT => {
                    let reason = format!("broker {broker} reports no sizes; it may run Kafka");
                    state = State::Blocked(reason.into());
                }
                Some(_) => {}
            }
        }
        self.set_state(state);
    }

    fn on_planned(&mut self, now: Instant, result: Result<Moves, Option<String>>) {
        self.discard_plan();
        self.plan_at = now + self.settings.interval;
        match result {
            Ok(moves) => {
                tracing::info!(moves = moves.len(), "the balancer has a plan");
                self.stage = Stage::Queueing(moves);
            }
            Err(_) if self.execution.running().next().is_some() => {}
            Err(Some(reason)) => self.set_state(State::Blocked(reason.into())),
            Err(None) => self.set_state(State::Balanced),
        }
    }

    fn set_state(&mut self, new: State) {
        let (state, reason) = new.describe();
        if state != self.state.describe().0 {
            tracing::info!(state, reason = reason.map(|it| &**it), "the balancer changed state");
        }
        self.state = new;
    }
}

/// Why a planned move cannot begin, or else why no running one advances.
fn obstacle(progress: &Progress) -> Option<String> {
    if let Some((name, stall)) = &progress.blocked {
        return Some(format!("cannot move {name}: {stall}"));
    }
    let are_stalled = progress.running.iter().all(|(_, stall)| stall.is_some());
    let (name, stall) = progress.running.first().filter(|_| are_stalled)?;
    Some(format!("the move of {name} is stalled: {}", stall.as_ref()?))
}

/// Whether a move goes where it can never complete, or where it would have to leave again.
fn is_futile(image: &Image, lost: &[NodeId], task: &Task, stall: Option<&Stall>) -> bool {
    let broker = |id: NodeId| image.broker(id).filter(|_| !lost.contains(&id));
    let is_usable = |(id, name): &(NodeId, Arc<str>)| {
        let found = broker(*id).zip(name.parse().ok());
        found.is_some_and(|(it, id)| it.has_online_directory(id) && !usage::is_cordoned(it, id))
    };
    matches!(stall, Some(Stall::DiskFull(_)))
        || task.added().any(|id| broker(id).is_none_or(|it| !can_take_partitions(it)))
        || !task.directories.iter().all(is_usable)
}
