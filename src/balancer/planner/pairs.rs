//! Walks through pairs of brokers: the most uneven one, with each partner until one helps.

use std::cmp::Reverse;

use base::Map;

use super::layout::Layout;

#[derive(Debug, Default)]
pub(super) struct Pairs {
    /// The brokers that may yet find a partner.
    pending: Vec<usize>,
    subject: Option<usize>,
    /// For each subject that has failed, how often, and the partners that remain. A failure costs
    /// a visit of all its replicas, so only the next round repeats it.
    failed: Map<usize, (usize, Vec<usize>)>,
}

/// How far the subject's replicas got towards a partner. Less rules out more partners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// None may move.
    Nowhere,
    /// None may enter the partner's rack.
    OtherRacks,
    Rack,
}

impl Reach {
    pub(super) fn of(layout: &Layout, part: usize, from: usize, to: usize) -> Self {
        match layout.is_movable(part, from) {
            false => Self::Nowhere,
            true if layout.keeps_spread(part, from, to) => Self::Rack,
            true => Self::OtherRacks,
        }
    }
}

impl Pairs {
    pub(super) fn new(pending: Vec<usize>) -> Self {
        Self { pending, ..Self::default() }
    }

    /// The current subject, or else the pending broker with the largest key.
    pub(super) fn subject<K: Ord>(
        &mut self,
        layout: &Layout,
        key: impl Fn(usize) -> K,
    ) -> Option<usize> {
        layout.charge(layout.open.len() / 8);
        if self.subject.is_none() {
            self.subject = least(self.pending.iter().rev(), |node| Reverse(key(node)));
        }
        self.subject
    }

    /// The untried partner with the smallest key.
    pub(super) fn partner<K: Ord>(
        &self,
        layout: &Layout,
        key: impl Fn(usize) -> K,
    ) -> Option<usize> {
        let partners = self.failed.get(&self.subject?).map_or(&layout.open, |it| &it.1);
        least(partners.iter(), key)
    }

    pub(super) fn failures(&self) -> usize {
        self.subject.and_then(|it| self.failed.get(&it)).map_or(0, |it| it.0)
    }

    pub(super) fn succeed(&mut self) {
        self.subject = None;
    }

    pub(super) fn fail(&mut self, layout: &Layout, partner: usize, reach: Reach) {
        let subject = self.subject.expect("a partner has a subject");
        let (failures, partners) =
            self.failed.entry(subject).or_insert_with(|| (0, layout.open.clone()));
        *failures += 1;
        partners.retain(|node| match reach {
            Reach::Nowhere => false,
            Reach::OtherRacks => layout.nodes[*node].rack != layout.nodes[partner].rack,
            Reach::Rack => *node != partner,
        });
    }

    pub(super) fn give_up(&mut self) {
        let subject = self.subject.take();
        self.pending.retain(|node| Some(*node) != subject);
    }
}

/// Like `min_by_key`, whose conditional moves make each comparison wait for the last.
fn least<'a, K: Ord>(
    mut nodes: impl Iterator<Item = &'a usize>,
    key: impl Fn(usize) -> K,
) -> Option<usize> {
    let mut best = nodes.next().map(|node| (key(*node), *node))?;
    for &node in nodes {
        let key = key(node);
        if key < best.0 {
            std::hint::cold_path();
            best = (key, node);
        }
    }
    Some(best.1)
}
