//! Finds the followers that have become slow.
//!
//! An acknowledgement is *late* if it takes several times as long as that of the partition's
//! fastest follower, and as this follower used to take for the same leader. The first comparison
//! excuses an overload of all brokers, and the second a broker that has always been distant.

use base::{CompactSort, Duration, Instant, NodeId, SortedMap, SortedSet, Uuid};
use metadata::{Broker, Cause, Image};
use protocol::health::{AckTime, HealthReport, REPORT_INTERVAL};

use super::finding::{Finding, Findings, Tally};

const LATE_FACTOR: u32 = 4;
const LATE_TIME_MIN: Duration = Duration::from_millis(50);
/// A window has three parts of this many reports, which is 15 s in all.
const PART_SLOTS: u32 = 10;
const PART: u32 = (1 << PART_SLOTS) - 1;
const WINDOW: u32 = (1 << (3 * PART_SLOTS)) - 1;
/// A complaint needs this many late samples, and one in each part of the window.
const LATE_SAMPLES_MIN: u32 = 6;
/// A broker is busy at this multiple of its own usual traffic, or of the median broker's.
const BUSY_FACTOR: f32 = 2.0;
/// The reports over which the recent and the usual traffic are averaged.
const TRAFFIC_REPORTS: (u16, u16) = (8, 120);

/// One bit for each of the recent report intervals. The lowest is the latest.
#[derive(Clone, Copy, Debug, Default)]
struct Marks {
    bits: u32,
    slot: u64,
}

/// One leader's measurements of one directory of a follower.
#[derive(Debug, Default)]
struct Link {
    usual: Duration,
    sampled: Marks,
    late: Marks,
    /// The last late time, and that of the fastest follower then.
    example: (Duration, Duration),
}

/// The history of one broker process.
#[derive(Debug, Default)]
struct History {
    epoch: i64,
    /// By its directory and the leader.
    links: SortedMap<Uuid, SortedMap<NodeId, Link>>,
    saturated: Marks,
    recent_traffic: f32,
    /// Its traffic while it has been prompt, and the number of reports behind that.
    usual_traffic: (f32, u16),
}

#[derive(Debug, Default)]
pub(super) struct Slowness {
    brokers: SortedMap<NodeId, History>,
}

impl Slowness {
    pub(super) fn record(&mut self, now: Instant, image: &Image, from: NodeId, it: &HealthReport) {
        if let Some(broker) = image.broker(from) {
            self.history(broker).record_load(now, it);
        }
        for ack in &it.followers {
            let Some(broker) = image.broker(ack.node) else { continue };
            if broker.has_online_directory(ack.directory) {
                // A new controller must not take the times of a slow broker for its usual ones.
                let is_slow = image.demotion(ack.node).is_some_and(|it| it.cause == Cause::Slow);
                let usual = if is_slow { ack.fastest } else { ack.time };
                let id = if broker.directories.len() > 1 { ack.directory } else { Uuid::ZERO };
                let links = self.history(broker).links.entry(id).or_default();
                links
                    .entry(from)
                    .or_insert_with(|| Link { usual, ..Link::default() })
                    .add(now, ack);
            }
        }
    }

    /// Forgets unregistered brokers, and the late samples of those for which they do not count.
    pub(super) fn retain(&mut self, image: &Image, counts: impl Fn(NodeId) -> bool) {
        self.brokers.retain(|id, history| {
            let broker = image.broker(*id).filter(|it| it.epoch == history.epoch);
            let counts = counts(*id) && broker.is_some_and(|it| it.is_active());
            for links in history.links.values_mut() {
                links.retain(|leader, link| {
                    link.late.bits *= u32::from(counts);
                    image.broker(*leader).is_some()
                });
            }
            broker.is_some()
        });
    }

    /// The brokers that have been late in the last seconds, and those that are proven to be slow.
    pub(super) fn diagnose(&self, now: Instant, image: &Image) -> (Findings, Findings) {
        let mut traffic = Vec::from_iter(self.brokers.values().map(|it| it.recent_traffic as u32));
        traffic.compact_sort();
        let median = traffic.get(traffic.len() / 2).map_or(0.0, |it| *it as f32);
        let doubted = &self.doubted_leaders(now);
        let (mut lagging, mut slow) = (Findings::new(), Findings::new());
        for (id, history) in &self.brokers {
            let Some(broker) = image.broker(*id) else { continue };
            let is_recent = |late: u32| (late & PART).count_ones() > 1;
            lagging.extend(history.examine(now, broker, doubted, is_recent).map(|it| (*id, it)));
            if !history.is_busy(now, median) {
                slow.extend(
                    history.examine(now, broker, doubted, is_persistent).map(|it| (*id, it)),
                );
            }
        }
        (lagging, slow)
    }

    /// The leaders that find several brokers late, which suggests a fault of their own link.
    fn doubted_leaders(&self, now: Instant) -> SortedSet<NodeId> {
        let (mut first_late, mut doubted) = (SortedMap::new(), SortedSet::new());
        for (id, history) in &self.brokers {
            let links = history.links.values().flat_map(SortedMap::iter);
            for (leader, _) in links.filter(|it| it.1.late.at(now).count_ones() > 1) {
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
    fn record_load(&mut self, now: Instant, report: &HealthReport) {
        if report.is_saturated {
            self.saturated.set(now);
        }
        let traffic = report.traffic as f32;
        self.recent_traffic += (traffic - self.recent_traffic) / f32::from(TRAFFIC_REPORTS.0);
        let links = || self.links.values().flat_map(SortedMap::values);
        let sampled = links().filter(|it| it.sampled.at(now) & PART != 0).count();
        if sampled > 2 * links().filter(|it| it.late.at(now) & PART != 0).count() {
            let (mean, reports) = &mut self.usual_traffic;
            *reports = TRAFFIC_REPORTS.1.min(*reports + 1);
            *mean += (traffic - *mean) / f32::from(*reports);
        }
    }

    /// Whether its load can explain late acknowledgements.
    fn is_busy(&self, now: Instant, median_traffic: f32) -> bool {
        self.saturated.at(now).count_ones() >= LATE_SAMPLES_MIN
            || self.recent_traffic > BUSY_FACTOR * (self.usual_traffic.0.min(median_traffic) + 1.0)
    }

    /// `is_complaint` judges the late marks of one link.
    fn examine(
        &self,
        now: Instant,
        broker: &Broker,
        doubted: &SortedSet<NodeId>,
        is_complaint: fn(u32) -> bool,
    ) -> Option<Finding> {
        let (mut evidence, mut directories, mut has_prompt) = (None, Vec::new(), false);
        for (directory, links) in &self.links {
            let (mut tally, mut observers, mut fastest) = (Tally::default(), 0, Duration::ZERO);
            for (leader, link) in links {
                let (samples, late) = (link.sampled.at(now).count_ones(), link.late.at(now));
                observers += usize::from(samples >= LATE_SAMPLES_MIN);
                if is_complaint(late) {
                    tally.add_complaint(*leader, link.example.0);
                    fastest = fastest.max(link.example.1);
                } else if samples > 10 * late.count_ones() {
                    tally.successes += 1;
                }
            }
            has_prompt |= tally.successes > 0;
            let needs_two = observers > 1 || tally.complaints.iter().any(|it| doubted.contains(it));
            if tally.is_conclusive(1 + usize::from(needs_two)) {
                let (own, other) = (tally.wait.as_millis(), fastest.as_millis());
                evidence = Some(format!(
                    "{tally} repeatedly waited about {own} ms for it and {other} ms for other \
                     followers; check its network and disks"
                ));
                directories.push(*directory);
            }
        }
        // Only a prompt directory shows that the fault is in a disk, and not in the link.
        directories.retain(|_| has_prompt);
        Some(Finding::new(Cause::Slow, evidence?).within(broker, directories))
    }
}

impl Link {
    fn add(&mut self, now: Instant, ack: &AckTime) {
        self.sampled.set(now);
        if ack.time >= LATE_TIME_MIN.max(self.usual.max(ack.fastest) * LATE_FACTOR) {
            self.late.set(now);
            self.example = (ack.time, ack.fastest);
        } else if ack.time < self.usual {
            self.usual -= (self.usual - ack.time) / 4;
        } else {
            // It rises slowly, so that the beginning of a fault does not become usual.
            self.usual += (ack.time - self.usual) / 64;
        }
    }
}

impl Marks {
    fn set(&mut self, now: Instant) {
        *self = Self { bits: self.at(now) | 1, slot: Self::slot(now) };
    }

    fn at(self, now: Instant) -> u32 {
        let age = u32::try_from(Self::slot(now) - self.slot).ok();
        age.and_then(|it| self.bits.checked_shl(it)).unwrap_or(0) & WINDOW
    }

    fn slot(now: Instant) -> u64 {
        now.as_nanos() / REPORT_INTERVAL.as_nanos() as u64
    }
}
