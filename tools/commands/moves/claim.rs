//! Publishes a command's progress, and thereby keeps a second command from running beside it.
//!
//! Configs have no atomic update, so the command that began last wins. Its predecessor reads the
//! record before each step, and exits without a further change.

use std::fs;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use balancer::records::{PLAN_RESOURCE, PlanState, PlanStatus, UPDATE_INTERVAL_MS};
use client::Result;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::{detach, records};
use crate::error::fatal;
use crate::session::Session;
use crate::{parse, terminal};

pub(super) struct Claim {
    command: String,
    /// The status that the cluster had when this command last looked, unless it was its own.
    other: Option<PlanStatus>,
    /// Whether it may take over from any running command.
    pub(super) may_preempt: bool,
    /// Whether it may take over from the same command.
    changes_rate: bool,
    /// Its last status and the time of that, while it holds the claim.
    published: Option<(PlanStatus, Instant)>,
    had_terminal: bool,
}

/// The status of the cluster's latest plan, with its present state.
pub(crate) fn latest_plan(session: &mut Session) -> Result<Option<PlanStatus>> {
    let status = records::read(session, PLAN_RESOURCE)?.and_then(|it| PlanStatus::parse(&it));
    Ok(status.map(|it| {
        let is_gone = it.state.is_active() && it.host == host() && has_exited(it.pid);
        let state = if is_gone { PlanState::Abandoned } else { it.state_at(now_ms()) };
        PlanStatus { state, ..it }
    }))
}

impl Claim {
    pub(super) fn new(session: &mut Session, command: String, changes_rate: bool) -> Result<Self> {
        let (other, had_terminal) = (latest_plan(session)?, io::stderr().is_terminal());
        Ok(Self { command, other, may_preempt: false, changes_rate, published: None, had_terminal })
    }

    /// The other command, if it is running.
    pub(super) fn rival(&self) -> Option<&PlanStatus> {
        self.other.as_ref().filter(|it| it.state.is_active())
    }

    /// Whether this command continues the previous one, as far as that is known.
    pub(super) fn is_repetition(&self) -> bool {
        // A record truncates a long command.
        let own = PlanStatus { command: self.command.clone(), ..PlanStatus::default() };
        let own = PlanStatus::parse(&own.encode()).unwrap_or(own);
        self.other.as_ref().is_none_or(|it| it.command == own.command)
    }

    /// The command that has taken over, unless it has already ended.
    pub(super) fn successor(&self) -> Option<&str> {
        self.other.as_ref().map(|it| &*it.command)
    }

    pub(super) fn check(&self) -> Result<()> {
        let may_take_over = self.may_preempt || self.changes_rate && self.is_repetition();
        let Some(it) = self.rival().filter(|_| !may_take_over) else { return Ok(()) };
        Err(fatal(format!(
            "`{}` is running as process {} on {}; wait for it, repeat it with another \
             --throttle, or end it with `cluster rebalance --cancel`",
            it.command, it.pid, it.host
        )))
    }

    pub(super) fn take(&mut self, session: &mut Session, status: PlanStatus) -> Result<()> {
        self.other = latest_plan(session)?;
        self.check()?;
        self.rival().inspect(|it| terminal::note(&format!("Taking over from `{}`.", it.command)));
        let earliest = self.other.as_ref().map_or(0, |it| it.started_ms.saturating_add(1));
        let status = self.sign(status, now_ms().max(earliest));
        match records::write_visibly(session, PLAN_RESOURCE, Some(&status.encode())) {
            Ok(()) => self.published = Some((status, Instant::now())),
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => terminal::note(&format!(
                "Warning: the cluster cannot store this plan's progress, so a second command \
                 would not be refused: {error}"
            )),
        }
        Ok(())
    }

    /// Whether no other command has taken over.
    pub(super) fn is_held(&mut self, session: &mut Session) -> Result<bool> {
        let Some((own, _)) = &self.published else { return Ok(true) };
        let latest = latest_plan(session)?;
        let order = |it: &PlanStatus| (it.started_ms, it.pid);
        if let Some(latest) = latest.as_ref().filter(|it| order(it) <= order(own)) {
            // A predecessor whose last update has replaced this record would keep running.
            if order(latest) < order(own) {
                records::write(session, PLAN_RESOURCE, Some(&own.encode()))?;
            }
            return Ok(true);
        }
        (self.other, self.published) = (latest, None);
        Ok(false)
    }

    /// Updates the record at intervals, and at once after the first moves or a change of state.
    pub(super) fn publish(&mut self, session: &mut Session, status: PlanStatus) -> Result<()> {
        let Some((last, at)) = &self.published else { return Ok(()) };
        let is_first = last.running + last.completed == 0 && status.running > 0;
        let is_due = at.elapsed() >= Duration::from_millis(UPDATE_INTERVAL_MS);
        if is_first || is_due || status.state != last.state {
            let status = self.sign(status, last.started_ms);
            records::write(session, PLAN_RESOURCE, Some(&status.encode()))?;
            self.published = Some((status, Instant::now()));
        }
        Ok(())
    }

    /// Deletes the record, or stores the outcome if it is needed or the terminal is gone. After a
    /// failure to do so, the record expires.
    pub(super) fn release(&mut self, session: &mut Session, status: PlanStatus, is_needed: bool) {
        if self.is_held(session) != Ok(true) {
            return;
        }
        let Some((last, _)) = self.published.take() else { return };
        let has_hung_up = self.had_terminal && !io::stderr().is_terminal();
        let is_kept = is_needed || has_hung_up || detach::is_detached();
        let record = is_kept.then(|| self.sign(status, last.started_ms).encode());
        _ = records::write_visibly(session, PLAN_RESOURCE, record.as_deref());
    }

    fn sign(&self, status: PlanStatus, started_ms: u64) -> PlanStatus {
        let (command, pid) = (self.command.clone(), std::process::id());
        PlanStatus { command, host: host(), pid, started_ms, updated_ms: now_ms(), ..status }
    }
}

fn now_ms() -> u64 {
    parse::now_ms().unsigned_abs()
}

fn host() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// A process that its parent has yet to reap has exited too.
fn has_exited(pid: u32) -> bool {
    let process = pid.try_into().ok().and_then(Pid::from_raw);
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    process.is_none_or(|it| test_kill_process(it) == Err(Errno::SRCH))
        || stat.rsplit_once(')').is_some_and(|it| it.1.starts_with(" Z"))
}
