//! Takes nodes down and starts them again, also in the middle of a startup or a repair.

use base::Duration;
use sim_driver::{Crash, Disk};

use super::incident::{Damage, Incident, Interruption, Moment, Outage};
use super::script::{DEADLINE, Script, partition};
use super::{BROKERS, PARTITIONS};
use crate::cluster::limits::pick;
use crate::cluster::storage::node_id;
use crate::violation::Violation;

/// How long an interruption waits for a repair to begin. It exceeds the interval of the scrub.
const REPAIR_WAIT: Duration = Duration::from_secs(5);

impl Script<'_> {
    /// Copies the victim's disk, if the incident restores it later.
    pub(super) fn back_up(&mut self, incident: &Incident) -> Result<Option<Disk>, Violation> {
        let victim = incident.victim;
        if !matches!(incident.damage, Damage::Backup | Damage::Snapshot) {
            return Ok(None);
        }
        self.await_writes(9)?;
        if incident.damage == Damage::Backup {
            self.take_down(victim, None)?;
        }
        self.note(&format!("n{victim} is copied"));
        let copy = self.run.env.world.peek_disk(victim).snapshot();
        self.restart(None, None)?;
        self.await_full_isrs()?;
        Ok(Some(copy))
    }

    pub(super) fn cause_outage(&mut self, incident: &Incident) -> Result<(), Violation> {
        let victim = incident.victim;
        match incident.outage {
            Outage::None => {}
            Outage::Victim(crash) => self.take_down(victim, crash)?,
            Outage::All(others) => (0..self.run.node_count()).try_for_each(|node| {
                self.run.crash(node, if node == victim { Crash::PowerLoss } else { others })
            })?,
            Outage::InTurn { first, victim: crash, last } => {
                let [early, late] =
                    [(); 2].map(|()| pick(&mut self.rng, &[None, Some(Crash::Kill)]));
                for (node, crash) in [(first, early), (victim, crash)] {
                    self.take_down(node, crash)?;
                    self.await_exit_from_isrs(node)?;
                }
                self.take_down(last, late)?;
            }
        }
        incident.absent.map_or(Ok(()), |absent| self.run.crash(absent, Crash::Kill))
    }

    /// Crashes a node, or with `None` stops it.
    pub(super) fn take_down(&mut self, node: usize, crash: Option<Crash>) -> Result<(), Violation> {
        match crash {
            _ if !self.run.env.world.is_running(node) => Ok(()),
            Some(crash) => self.run.crash(node, crash),
            None => self.run.stop(&[node], DEADLINE),
        }
    }

    /// Starts the nodes that are down in a random order, and waits for their new registrations.
    pub(super) fn restart(
        &mut self,
        except: Option<usize>,
        interruption: Option<Interruption>,
    ) -> Result<(), Violation> {
        let mut before = self.run.env.image();
        let mut down = Vec::from_iter(0..self.run.node_count());
        down.retain(|node| Some(*node) != except && !self.run.env.world.is_running(*node));
        let mut epochs = Vec::new();
        let mut expect_new = |image: &metadata::Image, node| {
            epochs.push((node_id(node), image.broker(node_id(node)).map(|it| it.epoch)));
        };
        BROKERS.into_iter().filter(|it| down.contains(it)).for_each(|it| expect_new(&before, it));
        down.retain(|node| interruption.is_none_or(|it| it.node != *node));
        while !down.is_empty() {
            let node = down.swap_remove(self.rng.below(down.len() as u64) as usize);
            self.start_soon(node)?;
        }
        if let Some(interruption) = interruption {
            self.interrupt(interruption)?;
            // A registration of the interrupted process may still be on its way.
            self.run.run_for(Duration::from_millis(300))?;
            before = self.run.env.image();
            expect_new(&before, interruption.node);
            self.start_soon(interruption.node)?;
        }
        self.expect("a broker does not return", |run| {
            let image = run.env.image();
            epochs.iter().all(|(id, old)| {
                image.broker(*id).is_some_and(|new| Some(new.epoch) != *old && !new.fenced)
            })
        })
    }

    fn start_soon(&mut self, node: usize) -> Result<(), Violation> {
        self.run.run_for(Duration::from_millis(pick(&mut self.rng, &[60, 60, 300, 2_000])))?;
        self.run.start(node)
    }

    /// Starts the node unless it is running, and takes it down again at the chosen moment.
    fn interrupt(&mut self, interruption: Interruption) -> Result<(), Violation> {
        let Interruption { node, moment, crash } = interruption;
        self.start_soon(node)?;
        let delays_us: &[u64] = match moment {
            Moment::Startup => &[5_000, 300_000, 1_500_000, 1_500_000],
            Moment::Repair => self.await_repair().map(|()| &[1, 2_000, 20_000])?,
        };
        let delay_us_max = pick(&mut self.rng, delays_us);
        self.run.run_for(Duration::from_micros(self.rng.below(delay_us_max)))?;
        self.note(&format!("{interruption:?}"));
        self.take_down(node, crash)
    }

    /// Waits for the first write to the replacement of a segment. Some damage needs no repair.
    fn await_repair(&mut self) -> Result<(), Violation> {
        let has_begun = &self.observer.has_begun_repair;
        has_begun.set(false);
        let deadline = self.run.now() + REPAIR_WAIT;
        while !has_begun.get() && self.run.now() < deadline {
            self.run.run_for(Duration::from_micros(500))?;
        }
        self.run.workload.ledger.counts.repairs_interrupted += u64::from(has_begun.get());
        Ok(())
    }

    fn await_exit_from_isrs(&mut self, node: usize) -> Result<(), Violation> {
        self.expect("no fencing", |run| {
            let image = run.env.image();
            PARTITIONS
                .filter_map(|it| partition(&image, it))
                .all(|it| !it.isr.contains(&node_id(node)))
        })
    }
}
