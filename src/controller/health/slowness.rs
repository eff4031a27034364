//! Finds the followers that have become slow.
//!
//! An acknowledgement is *late* if it takes several times as long as that of the partition's
//! fastest follower, and as this follower used to take for the same leader. The first comparison
//! excuses an overload of all brokers, and the second a broker that has always been distant.

use base::{Duration, Instant, NodeId, SortedMap, SortedSet, Uuid};
use metadata::{Broker, Cause, Image, Retest};
use protocol::health::{AckTime, HealthReport, REPORT_INTERVAL};

use super::finding::{Doubt, Finding, Findings, Tally};

const LATE_FACTOR: u32 = 4;
const LATE_TIME_MIN: Duration = Duration::from_millis(50);
/// A window has three parts of this many reports, which is 15 s in all.
const PART_SLOTS: u32 = 10;
const PART: u32 = (1 << PART_SLOTS) - 1;
const WINDOW: u32 = (1 << (3 * PART_SLOTS)) - 1;
/// A complaint needs this many late samples, and one in each part of the window.
const LATE_SAMPLES_MIN: u32 = 6;
/// One sample stands for at most this many report intervals.
const SAMPLE_SLOTS_MAX: u32 = 3;
/// A broker is busy at this multiple of its usual traffic.
const BUSY_FACTOR: f32 = 2.0;
/// The reports over which the recent traffic is averaged.
const RECENT_REPORTS: f32 = 8.0;
/// The reports over which the usual traffic is averaged.
const USUAL_REPORTS: u16 = 120;

/// Judges a leader's late marks for one group.
type IsComplaint<'a> = &'a dyn Fn(NodeId, u32) -> bool;

/// One bit for each of the recent report intervals. The lowest is the latest.
#[derive(Clone, Copy, Debug, Default)]
struct Marks {
    bits: u32,
    slot: u64,
}

/// The replicas of a follower that are timed together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    directory: Uuid,
    is_synced: bool,
}

/// One leader's measurements of one group.
#[derive(Debug, Default)]
struct Link {
    usual: Duration,
    sampled: Marks,
    late: Marks,
    /// The last late time.
    late_time: Duration,
    /// The time of the fastest follower then.
    fastest_time: Duration,
}

/// The history of one broker process.
#[derive(Debug, Default)]
struct History {
    epoch: i64,
    /// By group and leader.
    links: SortedMap<Group, SortedMap<NodeId, Link>>,
    /// When the shards that follow each leader were saturated.
    saturated: SortedMap<NodeId, Marks>,
    recent_traffic: f32,
    /// Its traffic while it has been prompt.
    usual_traffic: f32,
    /// The number of reports behind that.
    usual_reports: u16,
}

#[derive(Debug, Default)]
pub(super) struct Slowness {
    brokers: SortedMap<NodeId, History>,
}

impl Slowness {
    /// `usual_time` knows the times of a broker from before it was found slow. Without it, a new
    /// controller, leader or process would take the slow times for the usual ones.
    pub(super) fn record(
        &mut self,
        now: Instant,
        image: &Image,
        (from, report): (NodeId, &HealthReport),
        usual_time: impl Fn(NodeId) -> Option<Duration>,
    ) {
        if let Some(broker) = image.broker(from) {
            self.history(broker).record_load(now, image, report);
        }
        for ack in &report.followers {
            let Some(broker) = image.broker(ack.node) else { continue };
            if broker.has_online_directory(ack.directory) {
                let directory =
                    if broker.directories.len() > 1 { ack.directory } else { Uuid::ZERO };
                let group = Group { directory, is_synced: ack.is_synced };
                let new =
                    || Link { usual: usual_time(ack.node).unwrap_or(ack.time), ..Link::default() };
                let links = self.history(broker).links.entry(group).or_default();
                links.entry(from).or_insert_with(new).add(now, ack);
            }
        }
    }

    /// The broker's next times will count as usual.
    pub(super) fn forget(&mut self, broker: NodeId) {
        self.brokers.remove(&broker);
    }

    /// Forgets unregistered brokers, and the late samples that another fault explains.
    pub(super) fn retain(&mut self, image: &Image, is_explained: impl Fn(NodeId) -> bool) {
        self.brokers.retain(|id, history| {
            let broker = image.broker(*id).filter(|it| it.epoch == history.epoch);
            let counts = !is_explained(*id) && broker.is_some_and(|it| it.is_active());
            for links in history.links.values_mut() {
                links.retain(|leader, link| {
                    if !counts {
                        link.late = Marks::default();
                    }
                    image.broker(*leader).is_some()
                });
            }
            broker.is_some()
        });
    }

    /// The brokers that have been late in the last seconds, and those that are proven to be slow.
    pub(super) fn diagnose(&self, now: Instant, image: &Image) -> (Findings, Findings) {
        let doubted = &self.doubted_leaders(now);
        let (mut lagging, mut slow) = (Findings::new(), Findings::new());
        for (id, history) in &self.brokers {
            let Some(broker) = image.broker(*id) else { continue };
            let examine =
                |is_complaint: IsComplaint<'_>| history.examine(now, broker, doubted, is_complaint);
            lagging.extend(examine(&|_, late| (late & PART).count_ones() > 1).map(|it| (*id, it)));
            let Some(finding) = examine(&|_, late| is_persistent(late)) else { continue };
            let unexplained =
                examine(&|leader, late| is_persistent(late) && !history.is_saturated(now, leader));
            let explained = Finding { doubt: Some(Doubt::Load), ..finding };
            slow.insert(*id, unexplained.filter(|_| !history.is_busy()).unwrap_or(explained));
        }
        (lagging, slow)
    }

    /// The leaders that find several brokers late, which suggests a fault of their own link.
    fn doubted_leaders(&self, now: Instant) -> SortedSet<NodeId> {
        let (mut first_late, mut doubted) = (SortedMap::new(), SortedSet::new());
        for (id, history) in &self.brokers {
            let links = history.links.values().flat_map(SortedMap::iter);
            for (leader, _) in links.filter(|(_, it)| it.late.at(now).count_ones() > 1) {
                if *first_late.entry(*leader).or_insert_with(|| id) != id {
                    doubted.insert(*leader);
                }
            }
        }
        doubted
    }

    fn history(&mut self, broker: &Broker) -> &mut History {
        let history = self.brokers.entry(broker.id).or_default();
        if history.epoch != broker.epoch {
            *history = History { epoch: broker.epoch, ..History::default() };
        }
        history
    }
}

fn is_persistent(late: u32) -> bool {
    late.count_ones() >= LATE_SAMPLES_MIN && (0..3).all(|it| late >> (it * PART_SLOTS) & PART != 0)
}

impl History {
    fn record_load(&mut self, now: Instant, image: &Image, report: &HealthReport) {
        self.saturated.retain(|_, marks| marks.at(now) != 0);
        for leader in report.saturated_leaders.iter().filter(|id| image.broker(**id).is_some()) {
            self.saturated.entry(*leader).or_default().set(now, 1);
        }
        let traffic = report.traffic as f32;
        self.recent_traffic += (traffic - self.recent_traffic) / RECENT_REPORTS;
        let links = || self.links.values().flat_map(SortedMap::values);
        let sampled = links().filter(|it| it.sampled.at(now) & PART != 0).count();
        if sampled > 2 * links().filter(|it| it.late.at(now) & PART != 0).count() {
            self.usual_reports = USUAL_REPORTS.min(self.usual_reports + 1);
            self.usual_traffic += (traffic - self.usual_traffic) / f32::from(self.usual_reports);
        }
    }

    /// Whether a rise of its traffic can explain late acknowledgements.
    fn is_busy(&self) -> bool {
        self.recent_traffic > BUSY_FACTOR * (self.usual_traffic + 1.0)
    }

    /// Whether the load of its shards can explain late acknowledgements to this leader.
    fn is_saturated(&self, now: Instant, leader: NodeId) -> bool {
        self.saturated.get(&leader).is_some_and(|it| it.at(now).count_ones() >= LATE_SAMPLES_MIN)
    }

    fn examine(
        &self,
        now: Instant,
        broker: &Broker,
        doubted: &SortedSet<NodeId>,
        is_complaint: IsComplaint<'_>,
    ) -> Option<Finding> {
        let (mut evidence, mut directories, mut has_prompt) = (None, Vec::new(), false);
        for (group, links) in &self.links {
            let (mut tally, mut observers, mut fastest) = (Tally::default(), 0, Duration::ZERO);
            for (leader, link) in links {
                let (samples, late) = (link.sampled.at(now).count_ones(), link.late.at(now));
                observers += usize::from(samples >= LATE_SAMPLES_MIN);
                if is_complaint(*leader, late) {
                    tally.add_complaint(*leader, link.late_time);
                    fastest = fastest.max(link.fastest_time);
                } else if samples > 10 * late.count_ones() {
                    tally.successes += 1;
                }
            }
            has_prompt |= tally.successes > 0;
            let needs_two = observers > 1 || tally.complaints.iter().any(|it| doubted.contains(it));
            if tally.is_conclusive(if needs_two { 2 } else { 1 }) {
                let (own, other) = (tally.wait.as_millis(), fastest.as_millis());
                evidence = Some(format!(
                    "{tally} repeatedly waited about {own} ms for it and {other} ms for other \
                     followers; check its network and disks"
                ));
                directories.push(group.directory);
            }
        }
        directories.dedup();
        // Only a prompt group shows that the fault is in a disk, and not in the link.
        directories.retain(|_| has_prompt);
        let finding = Finding::new(Cause::Slow, evidence?).within(broker, directories);
        let usual = self.links.values().flat_map(SortedMap::values).map(|it| it.usual).max();
        Some(Finding { retest: usual.map(Retest::UsualTime), ..finding })
    }
}

impl Link {
    fn add(&mut self, now: Instant, ack: &AckTime) {
        // A sample marks each interval of its wait, because the reports that would have done so are
        // lost while the controller pauses.
        let spanned = ack.time.div_duration_f32(REPORT_INTERVAL) as u32;
        let slots = spanned.clamp(1, SAMPLE_SLOTS_MAX);
        self.sampled.set(now, slots);
        if ack.time >= LATE_TIME_MIN.max(self.usual.max(ack.fastest) * LATE_FACTOR) {
            self.late.set(now, slots);
            (self.late_time, self.fastest_time) = (ack.time, ack.fastest);
        } else if ack.is_pending {
            // It may still turn out to be late, so it says nothing about the usual time.
        } else if ack.time < self.usual {
            self.usual -= (self.usual - ack.time) / 4;
        } else {
            // It rises slowly, so that the beginning of a fault does not become usual.
            self.usual += (ack.time - self.usual) / 64;
        }
    }
}

impl Marks {
    /// Marks the latest `slots` intervals.
    fn set(&mut self, now: Instant, slots: u32) {
        *self = Self { bits: self.at(now) | ((1 << slots) - 1), slot: Self::slot(now) };
    }

    fn at(self, now: Instant) -> u32 {
        let age = u32::try_from(Self::slot(now) - self.slot).ok();
        age.and_then(|it| self.bits.checked_shl(it)).unwrap_or(0) & WINDOW
    }

    fn slot(now: Instant) -> u64 {
        now.as_nanos() / REPORT_INTERVAL.as_nanos() as u64
    }
}
