//! Decides whether the cluster has been stable for long enough to begin moves, and which brokers
//! are gone for good. The metadata has no times, so a new controller starts both clocks again.

use std::sync::Arc;

use base::{Instant, NodeId, SortedMap, SortedSet};
use metadata::{Broker, Controller, Image, SharedMap};

use super::settings::Settings;
use super::survey::Findings;
use crate::placement::can_take_partitions;
use crate::safe_stop::PermittedStops;

#[derive(Debug)]
pub(super) struct Stability {
    registrations: SortedMap<NodeId, Arc<Broker>>,
    controllers: SharedMap<NodeId, Arc<Controller>>,
    /// The brokers that are down or unregistered and have replicas, and since when.
    down: SortedMap<NodeId, Instant>,
    /// The brokers with replicas on a failed directory, and since when.
    failed_disks: SortedMap<NodeId, Instant>,
    /// The brokers that have not been seen in all their ISRs since they started.
    restarted: SortedSet<NodeId>,
    last_change: (Instant, String),
}

impl Stability {
    pub(super) fn new(now: Instant, image: &Image) -> Self {
        Self {
            registrations: image.brokers().iter().map(|(id, it)| (*id, Arc::clone(it))).collect(),
            controllers: image.controllers().clone(),
            down: SortedMap::new(),
            failed_disks: SortedMap::new(),
            restarted: image.brokers().keys().copied().collect(),
            last_change: (now, "the active controller has changed".to_owned()),
        }
    }

    /// A restart between two calls shows in the broker's epoch.
    pub(super) fn observe(&mut self, now: Instant, image: &Image) {
        if self.controllers != *image.controllers() {
            self.controllers = image.controllers().clone();
            self.last_change = (now, "a controller has started or left".to_owned());
        }
        self.registrations.retain(|id, _| {
            let is_registered = image.broker(*id).is_some();
            if !is_registered {
                self.last_change = (now, format!("broker {id} was unregistered"));
            }
            is_registered
        });
        for (id, new) in image.brokers().iter() {
            let change = match self.registrations.insert(*id, Arc::clone(new)) {
                Some(old) if old == *new => continue,
                Some(old) if old.epoch == new.epoch && !new.is_active() => "has stopped",
                Some(old) if old.epoch == new.epoch && old.is_active() => {
                    "has changed its log directories"
                }
                _ => {
                    self.restarted.insert(*id);
                    self.down.remove(id);
                    "has started"
                }
            };
            self.last_change = (now, format!("broker {id} {change}"));
        }
    }

    pub(super) fn on_survey(&mut self, now: Instant, findings: &Findings) {
        let is_up = |id: &NodeId| self.registrations.get(id).is_some_and(|it| it.is_active());
        let down = findings.out_of_sync.iter().filter(|id| !is_up(id));
        self.down = down.map(|id| (*id, self.down.get(id).copied().unwrap_or(now))).collect();
        let since = |id: &NodeId| (*id, self.failed_disks.get(id).copied().unwrap_or(now));
        self.failed_disks = findings.failed_disks.iter().map(since).collect();
        self.restarted.retain(|id| is_up(id) && findings.catching_up.contains(id));
        if let Some(id) = self.restarted.first() {
            self.last_change = (now, format!("broker {id} has been catching up"));
        } else if let Some(name) = &findings.manual_move {
            self.last_change = (now, format!("{name} has been moving on request"));
        }
    }

    /// Why no move may begin.
    pub(super) fn hold(&self, now: Instant, settings: &Settings, image: &Image) -> Option<String> {
        if !settings.is_enabled {
            return Some("it was switched off; its last moves are finishing".to_owned());
        }
        if let Some(id) = image.brokers().keys().find(|id| image.is_in_maintenance(**id)) {
            return Some(format!("broker {id} is in maintenance"));
        }
        if let Some(it) = image.alive_brokers().find(|it| image.demotion(it.id).is_some()) {
            return Some(format!("broker {} is demoted", it.id));
        }
        if let Some(id) = PermittedStops::of(image).running_broker() {
            return Some(format!("broker {id} has a permission to stop"));
        }
        let lost = self.lost(now, settings);
        let is_cordoned = |id| image.broker(id).is_some_and(|it| !can_take_partitions(it));
        if let Some(id) = self.down.keys().find(|id| !lost.contains(id) && !is_cordoned(**id)) {
            return Some(format!("broker {id} is down"));
        }
        let (at, change) = &self.last_change;
        (now.since(*at) <= settings.settle_time)
            .then(|| format!("{change} within corelane.balancer.settle.ms"))
    }

    /// The brokers to replace.
    pub(super) fn lost(&self, now: Instant, settings: &Settings) -> Vec<NodeId> {
        due(&self.down, now, settings)
    }

    /// The brokers whose replicas on failed directories are to be replaced.
    pub(super) fn failed_disks(&self, now: Instant, settings: &Settings) -> Vec<NodeId> {
        due(&self.failed_disks, now, settings)
    }
}

fn due(failures: &SortedMap<NodeId, Instant>, now: Instant, settings: &Settings) -> Vec<NodeId> {
    let Some(delay) = settings.replace_after else { return Vec::new() };
    let delay = delay.max(settings.settle_time);
    failures.iter().filter(|(_, since)| now.since(**since) >= delay).map(|it| *it.0).collect()
}
