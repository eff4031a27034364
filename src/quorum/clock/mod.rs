//! Compares this node's wall clock with those of the other nodes (decision 0085).
//!
//! Every node reports its clock when it fetches the metadata log. The leader's [`Census`] answers
//! with a verdict, from which each node's [`Timekeeper`] derives the guard for its deletions.

mod census;
#[cfg(test)]
mod tests;
mod timekeeper;

use base::{AnchoredClock, Instant, NodeId, Now};
use metadata::Image;
use protocol::clocks::{ClockReport, ClockSkew, ClockVerdict};
use protocol::{ApiKey, FetchRequest, RequestFrame};
use raft::Raft;

use crate::params::QuorumParams;
use census::Census;
use timekeeper::Timekeeper;

/// Clocks agree if they differ by at most this much.
const SKEW_MS_MAX: u64 = 30_000;
/// Two measurements of one clock can differ by this much.
const NOISE_MS: u64 = 1_000;
/// The start of 2020. An earlier clock was never set, and nothing would ever expire by it.
const PLAUSIBLE_MS_MIN: i64 = 1_577_836_800_000;

pub(crate) type Verdict = ClockVerdict<AnchoredClock>;

/// The verdict in the response to a Fetch. A late response says too little about the time.
pub(crate) fn received(verdict: ClockVerdict, sent_at: Instant, now: Instant) -> Verdict {
    match now.since(sent_at).as_millis() <= u128::from(SKEW_MS_MAX / 3) {
        true => verdict.map(|wall_ms| AnchoredClock::new(Now { mono: sent_at, wall_ms })),
        false => Verdict::Pending,
    }
}

#[derive(Debug)]
pub(crate) struct Clocks {
    node: NodeId,
    cluster_id: String,
    keeper: Timekeeper,
    /// Present while this node leads.
    census: Option<Census>,
}

impl Clocks {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        let (node, cluster_id) = (params.config.node_id, params.cluster_id.clone());
        Self { node, cluster_id, keeper: Timekeeper::new(), census: None }
    }

    pub(crate) fn keeper(&self) -> &Timekeeper {
        &self.keeper
    }

    /// Takes a reading of the node's own clocks.
    pub(crate) fn observe(&mut self, own: Now, raft: &Raft, image: &Image) {
        self.keeper.observe(own);
        match raft.is_leader() {
            true => _ = self.count(self.node, Some(self.keeper.report()), raft, image),
            false => self.census = None,
        }
    }

    /// Counts the clock in a Fetch. Returns the field for its response, if the sender expects one.
    pub(crate) fn on_request(
        &mut self,
        frame: &RequestFrame,
        raft: &Raft,
        image: &Image,
    ) -> Option<ClockVerdict> {
        if frame.api_key != Some(ApiKey::Fetch) {
            return None;
        }
        let fetch: FetchRequest = frame.body().ok()?;
        let node = NodeId(fetch.replica_id.max(fetch.replica_state.replica_id));
        let is_peer = node.0 >= 0
            && node != self.node
            && fetch.cluster_id.as_deref() == Some(self.cluster_id.as_str());
        let report = ClockReport::read(&fetch.unknown_tags);
        let verdict = match is_peer && raft.is_leader() {
            true => self.count(node, report, raft, image),
            false => Verdict::Pending,
        };
        report.map(|_| verdict.map(|clock| clock.read_ms(self.keeper.own().mono)))
    }

    pub(crate) fn on_verdict(&mut self, verdict: Verdict) {
        self.keeper.on_verdict(verdict);
    }

    /// Empty unless this node leads.
    pub(crate) fn skews(&self) -> Vec<ClockSkew> {
        self.census.as_ref().map(Census::skews).unwrap_or_default()
    }

    fn count(
        &mut self,
        node: NodeId,
        report: Option<ClockReport>,
        raft: &Raft,
        image: &Image,
    ) -> Verdict {
        let (now, census) = (self.keeper.own().mono, self.census.get_or_insert_with(Census::new));
        census.record(now, node, report, self.keeper.majority());
        let voters = raft.voters().iter().map(|voter| voter.key.id);
        let verdict = census.verdict(now, voters.chain(image.brokers().keys().copied()));
        if census.has_one_clock() {
            self.keeper.end_split();
        }
        self.keeper.on_verdict(verdict);
        verdict
    }
}
