//! Evens out bytes or leaders by swapping replicas between two brokers, which keeps the counts.

use super::Pass;
use super::layout::{Layout, indexes};
use super::pairs::{Pairs, Reach};

/// An uneven broker tries this many of those that differ most from it.
const PARTNERS_MAX: usize = 8;
/// No swap copies more than this multiple of the bytes that it evens out.
const COPIES_PER_GAIN_MAX: i64 = 25;
/// A step ends when the gain per copied byte falls below this part of its first swap's.
const EFFICIENCY_MIN: f64 = 0.7;
const SWAPS_PER_STEP_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Measure {
    Bytes,
    Leaders,
}

#[derive(Debug)]
pub(super) struct Exchanges {
    measure: Measure,
    is_first_round: bool,
    mean_bytes: i64,
    /// The brokers that take part, once the pass has begun.
    members: Option<Vec<usize>>,
    pairs: Pairs,
    /// The part of the current pair's replicas to try next, and how far the earlier parts got.
    window: usize,
    reach: Reach,
}

/// Two brokers, and what the lighter one can give in return for a replica.
struct Trade {
    measure: Measure,
    heavy: usize,
    light: usize,
    mean_bytes: i64,
    keeps_leaders: bool,
    /// Sorted. An offer is listed under its topic, and under `None` if its topic can spare it.
    returns: Vec<(Option<usize>, Offer)>,
}

/// A replica that may move to the other broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    is_leader: bool,
    copies: i8,
    size: i64,
    part: usize,
}

impl Exchanges {
    pub(super) fn new(measure: Measure, is_first_round: bool) -> Self {
        let (pairs, reach) = (Pairs::default(), Reach::Nowhere);
        Self { measure, is_first_round, mean_bytes: 0, members: None, pairs, window: 0, reach }
    }

    fn begin(&mut self, layout: &Layout) -> Option<()> {
        let is_bytes = self.measure == Measure::Bytes;
        (if is_bytes { layout.goals.balance_bytes } else { layout.goals.balance }).then_some(())?;
        // A broker with one replica above the limit cannot become even, and would distort the mean.
        let mean = layout.mean(|it| it.bytes);
        let limit = mean + layout.tolerance(mean);
        let mut huge = vec![0; layout.nodes.len()];
        for (_, part) in layout.largest.iter().map(|it| it.0).filter(|it| it.0 > limit) {
            layout.replicas(part).iter().for_each(|it| huge[it.node] += usize::from(is_bytes));
        }
        let members = Vec::from_iter(layout.open.iter().copied().filter(|node| huge[*node] != 1));
        let bytes: i64 = members.iter().map(|node| layout.nodes[*node].bytes).sum();
        self.mean_bytes = bytes.checked_div(members.len() as i64)?;
        (self.pairs, self.members) = (Pairs::new(members.clone()), Some(members));
        Some(())
    }

    fn try_pair(&mut self, layout: &mut Layout, subject: usize, partner: usize, is_heavy: bool) {
        let windows = layout.windows(subject).max(layout.windows(partner));
        let (own, reach) = offers(layout, subject, partner, self.window, windows);
        let changes = layout.changes;
        if !is_heavy || !own.is_empty() {
            let other = offers(layout, partner, subject, self.window, windows).0;
            let ((heavy, gives), (light, returns)) = match is_heavy {
                true => ((subject, own), (partner, other)),
                false => ((partner, other), (subject, own)),
            };
            // Leaders are not yet even in the first round of a plan that changes something.
            let keeps_leaders = !self.is_first_round || changes == 0;
            let (measure, mean_bytes) = (self.measure, self.mean_bytes);
            Trade { measure, heavy, light, mean_bytes, keeps_leaders, returns }.run(layout, &gives);
        }
        (self.window, self.reach) = (self.window + 1, self.reach.max(reach));
        if layout.changes > changes {
            self.pairs.succeed();
        } else if self.window == windows {
            self.pairs.fail(layout, partner, self.reach);
        } else {
            return;
        }
        (self.window, self.reach) = (0, Reach::Nowhere);
    }
}

impl Pass for Exchanges {
    fn step(&mut self, layout: &mut Layout) -> Option<()> {
        if self.members.is_none() {
            self.begin(layout)?;
        }
        let (measure, mean) = (self.measure, self.mean_bytes);
        let tolerance = if measure == Measure::Bytes { layout.tolerance(mean) } else { 1 };
        let excess = |node: usize| match measure {
            Measure::Bytes => layout.nodes[node].bytes - mean,
            Measure::Leaders => layout.nodes[node].led.len() as i64,
        };
        let subject = self.pairs.subject(layout, |node| excess(node).abs());
        let subject = subject.filter(|node| excess(*node).abs() > tolerance)?;
        let gap = |node: usize| (excess(subject) - excess(node)) * excess(subject).signum();
        let members = self.members.as_ref()?;
        let gap = |node: usize| if members.binary_search(&node).is_ok() { gap(node) } else { 0 };
        let partner =
            self.pairs.partner(layout, |node| -gap(node)).filter(|it| gap(*it) > tolerance);
        match partner.filter(|_| self.pairs.failures() < PARTNERS_MAX) {
            Some(partner) => {
                let is_heavy = excess(subject) > 0;
                self.try_pair(layout, subject, partner, is_heavy);
            }
            None => self.pairs.give_up(),
        }
        Some(())
    }
}

/// The offers of one window, in the form of [`Trade::returns`] but unsorted.
fn offers(
    layout: &Layout,
    from: usize,
    to: usize,
    window: usize,
    windows: usize,
) -> (Vec<(Option<usize>, Offer)>, Reach) {
    let (mut offers, mut reach) = (Vec::new(), Reach::Nowhere);
    let (mut topic, mut is_spare) = (None, false);
    let parts = indexes(layout.window(from, window, windows));
    layout.prefetch(parts.clone());
    for part in parts {
        let own = Reach::of(layout, part, from, to);
        reach = reach.max(own);
        if own == Reach::Rack && layout.landing(part, from, to).is_some() {
            let (it, copies) = (&layout.parts[part], layout.copies(part, from, to) as i8);
            let is_leader = layout.leader(part) == from;
            let offer = Offer { is_leader, copies, size: it.size, part };
            offers.extend((layout.topics[it.topic].1.len() > 1).then_some((Some(it.topic), offer)));
            if topic.replace(it.topic) != Some(it.topic) {
                is_spare = layout.is_spare(part, from, to);
            }
            offers.extend(is_spare.then_some((None, offer)));
        }
    }
    layout.charge(4 * offers.len());
    (offers, reach)
}

impl Trade {
    /// Makes the most efficient swaps.
    fn run(mut self, layout: &mut Layout, gives: &[(Option<usize>, Offer)]) {
        self.returns.sort_unstable();
        // The largest replicas shift bytes most efficiently, and those that move anyway are free.
        let mut gives = Vec::from_iter(gives);
        if self.measure == Measure::Bytes {
            gives.sort_by_key(|it| -it.1.size);
            let smaller = gives.split_off(gives.len().min(SWAPS_PER_STEP_MAX));
            gives.extend(smaller.into_iter().filter(|it| it.1.copies < 1).take(SWAPS_PER_STEP_MAX));
        }
        let rated = gives.into_iter().filter_map(|it| Some((self.best(layout, it.0, it.1)?.0, it)));
        let mut rated = Vec::from_iter(rated);
        rated.sort_by(|a, b| b.0.total_cmp(&a.0).then(b.1.1.size.cmp(&a.1.1.size)));
        let floor = rated.first().map_or(0.0, |it| it.0.min(1.0) * EFFICIENCY_MIN);
        let (heavy, light) = (self.heavy, self.light);
        for (_, &(group, give)) in rated.into_iter().take(SWAPS_PER_STEP_MAX) {
            // Earlier swaps may have used an offer, its room or its topic's spare replica.
            let landing = |part: usize, from: usize, to: usize| {
                let slot = layout.landing(part, from, to);
                slot.filter(|_| group.is_some() || layout.is_spare(part, from, to))
            };
            let best = self.best(layout, group, give).filter(|it| it.0 >= floor);
            let (Some((_, position)), Some(there)) = (best, landing(give.part, heavy, light))
            else {
                continue;
            };
            if let Some(position) = position {
                let part = self.returns.remove(position).1.part;
                let Some(back) = landing(part, light, heavy) else { continue };
                layout.transfer(part, light, back);
            }
            layout.transfer(give.part, heavy, there);
        }
    }

    /// The efficiency and position of the best return for an offer. It may be to return nothing.
    fn best(
        &self,
        layout: &Layout,
        group: Option<usize>,
        give: Offer,
    ) -> Option<(f64, Option<usize>)> {
        let (heavy, light) = (&layout.nodes[self.heavy], &layout.nodes[self.light]);
        let need = self.need(layout)?;
        let mut best: Option<(f64, Option<usize>)> = None;
        let mut consider = |take: Offer, position| {
            let efficiency = self.efficiency(layout, need, give, take);
            if efficiency > best.map(|it| it.0) {
                best = efficiency.map(|it| (it, position));
            }
        };
        if group.is_none() && heavy.held.len() > light.held.len() {
            consider(Offer::default(), None);
        }
        let mut start = self.returns.partition_point(|it| it.0 < group);
        // Among the returns of one kind, the best is next to the size that shifts just enough. One
        // next to half of the gap is acceptable if any is.
        while let Some(first) = self.returns.get(start).filter(|it| it.0 == group) {
            let kind = |it: &(Option<usize>, Offer)| (it.0, it.1.is_leader, it.1.copies);
            let rest = &self.returns[start..];
            let run = &rest[..rest.partition_point(|it| kind(it) == kind(first))];
            for shift in [need, (heavy.bytes - light.bytes) / 2] {
                let at = run.partition_point(|it| it.1.size < give.size - shift);
                for (at, it) in run.iter().enumerate().take(at + 1).skip(at.saturating_sub(1)) {
                    consider(it.1, Some(start + at));
                }
            }
            start += run.len();
            layout.charge(4);
        }
        best
    }

    /// The bytes to shift, or `None` if the two are even enough.
    fn need(&self, layout: &Layout) -> Option<i64> {
        let (heavy, light) = (&layout.nodes[self.heavy], &layout.nodes[self.light]);
        if self.measure == Measure::Leaders {
            return (heavy.led.len() > light.led.len() + 1).then_some(0);
        }
        let tolerance = layout.tolerance(self.mean_bytes);
        let (above, below) = (heavy.bytes - self.mean_bytes, self.mean_bytes - light.bytes);
        let (far, near) = (above.max(below), above.min(below));
        // A partner that left the tolerance on the other side would need moves of its own.
        let available = if near.abs() <= tolerance { near + tolerance } else { i64::MAX };
        // A margin keeps the next writes from making the broker uneven again.
        let aim = tolerance - tolerance / 8;
        let need = (far - aim).min(available).min((far + near) / 2);
        (far > aim && far + near > tolerance).then_some(need.max(1))
    }

    /// The gain per byte that a swap adds to the plan, or `None` if it is not worthwhile.
    fn efficiency(&self, layout: &Layout, need: i64, give: Offer, take: Offer) -> Option<f64> {
        let (heavy, light) = (&layout.nodes[self.heavy], &layout.nodes[self.light]);
        let leaders_shifted = i64::from(give.is_leader) - i64::from(take.is_leader);
        let leaders_gap = heavy.led.len() as i64 - light.led.len() as i64;
        let cost = i64::from(give.copies) * give.size + i64::from(take.copies) * take.size;
        if self.measure == Measure::Leaders {
            let helps = leaders_shifted == 1 && !self.harms_topics(layout, give, take);
            return helps.then(|| 1.0 / cost.max(1) as f64);
        }
        let (gap, shift) = (heavy.bytes - light.bytes, give.size - take.size);
        let gain = shift.min(gap - shift);
        let harms_leaders = || {
            leaders_shifted != 0 && leaders_shifted * leaders_gap <= 0
                || self.harms_topics(layout, give, take)
        };
        // Small replicas cannot make up for a huge one, so they stay.
        let is_worthwhile = gain > (give.size + take.size) / COPIES_PER_GAIN_MAX
            && gain.saturating_mul(8 * heavy.held.len() as i64) >= gap;
        (is_worthwhile && !(self.keeps_leaders && harms_leaders()))
            .then(|| gain.min(need) as f64 / cost.max(shift / 4).max(1) as f64)
    }

    /// Whether a swap makes the leaders of a topic less even.
    fn harms_topics(&self, layout: &Layout, give: Offer, take: Offer) -> bool {
        let topic = |it: Offer| it.is_leader.then(|| layout.parts[it.part].topic);
        let harms = |topic: Option<usize>, from, to| {
            topic.is_some_and(|it| layout.topic_leaders(it, from) <= layout.topic_leaders(it, to))
        };
        let (given, taken) = (topic(give), topic(take));
        given != taken
            && (harms(given, self.heavy, self.light) || harms(taken, self.light, self.heavy))
    }
}
