//! A deterministic simulation of three replicas and a controller, with crashes, lost log suffixes,
//! late or lost messages and stale metadata. Every leader must have all acknowledged records.

use base::{Duration, Instant, LeaderEpoch, NodeId, Offset, Random, SortedMap};
use metadata::Partition;

use crate::{EpochEnd, FollowerFetch, IsrChange, IsrChangeError, Leader, truncation_offset};

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const LAG_MAX: Duration = Duration::from_millis(100);
const FREEZE: Duration = Duration::from_millis(250);
const FAULT_STEPS: u32 = 3_000;
const RECOVERY_STEPS: u32 = 3_000;
/// Entries per Fetch response.
const FETCH_MAX: usize = 10;
const SEEDS: u64 = 300;
const PLANTED_SEEDS: u64 = 3_000;

/// Faults that the simulation must detect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Planted {
    #[default]
    Nothing,
    /// On a leader change, a follower truncates to its own high watermark.
    TruncatesToHighWatermark,
    /// An ISR change with an unknown outcome is rolled back.
    RollsBackUnknown,
    /// A replica can join the ISR with a stale broker epoch.
    IgnoresBrokerEpochs,
    /// The leader accepts a fetch offset without checking the last fetched epoch.
    IgnoresDivergence,
    /// A shrink takes effect on the response, before the metadata arrives.
    ShrinksOnResponse,
}

pub(crate) fn partition(replicas: [i32; 3]) -> Partition {
    let replicas = metadata::nodes_of(&replicas);
    Partition {
        directories: vec![metadata::DIRECTORY_UNASSIGNED; replicas.len()],
        isr: replicas.clone(),
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: replicas[0],
        leader_recovery: metadata::LeaderRecovery::Recovered,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        replicas,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    epoch: LeaderEpoch,
    value: u64,
}

#[derive(Clone, Debug)]
struct Metadata {
    partition: Partition,
    /// `min.insync.replicas`, which is raised and lowered.
    isr_min: usize,
    /// The epoch of each broker, and whether it is fenced.
    brokers: SortedMap<NodeId, (i64, bool)>,
}

impl Metadata {
    fn is_eligible(&self, node: NodeId, epoch: i64, planted: Planted) -> bool {
        let (newest, fenced) = self.brokers[&node];
        !fenced && (newest == epoch || planted == Planted::IgnoresBrokerEpochs)
    }

    fn elect(&mut self) {
        let partition = &mut self.partition;
        let may_lead = |node: &&NodeId| !self.brokers[*node].1;
        let eligible = partition.isr.iter().chain(&partition.elr).find(may_lead).copied();
        partition.leader = eligible.unwrap_or(NodeId::NONE);
        partition.leader_epoch.0 += 1;
        if let Some(leader) = eligible.filter(|leader| !partition.isr.contains(leader)) {
            partition.isr.push(leader);
        }
        self.commit_change();
    }

    /// The partition epoch advances only if the new minimum clears the ELR.
    fn set_min_isr(&mut self, isr_min: usize) {
        self.isr_min = isr_min;
        if !self.partition.elr.is_empty() && self.partition.isr.len() >= isr_min {
            self.commit_change();
        }
    }

    fn commit_change(&mut self) {
        let partition = &mut self.partition;
        partition.partition_epoch += 1;
        let (isr, isr_min) = (&partition.isr, self.isr_min);
        partition.elr.retain(|node| isr.len() < isr_min && !isr.contains(node));
    }

    fn leave_isr(&mut self, node: NodeId, is_log_intact: bool) {
        let partition = &mut self.partition;
        if partition.isr.contains(&node) {
            partition.isr.retain(|member| *member != node);
            partition.elr.push(node);
        }
        if !is_log_intact {
            partition.elr.retain(|member| *member != node);
        }
    }
}

#[derive(Debug)]
struct Node {
    log: Vec<Entry>,
    high_watermark: Offset,
    image: Metadata,
    leader: Option<Leader>,
    is_up: bool,
    broker_epoch: i64,
    is_fetching: bool,
    /// The node does not fetch before this time.
    frozen_until: Instant,
}

impl Node {
    fn end(&self) -> Offset {
        Offset(i64::try_from(self.log.len()).expect("the length fits i64"))
    }

    fn epoch_end(&self, epoch: LeaderEpoch) -> EpochEnd {
        let end = self.log.partition_point(|entry| entry.epoch <= epoch);
        let epoch = end.checked_sub(1).map_or(epoch, |last| self.log[last].epoch);
        EpochEnd { epoch, end: Offset(end as i64) }
    }
}

#[derive(Clone, Debug)]
enum Message {
    Fetch { from: FollowerFetch, leader_epoch: LeaderEpoch, last_epoch: LeaderEpoch },
    Records { from: Offset, entries: Vec<Entry>, high_watermark: Offset, epoch: LeaderEpoch },
    Diverging { end: EpochEnd, epoch: LeaderEpoch },
    Nothing,
    Alter(NodeId, IsrChange),
    Altered(Partition),
    AlterFailed(i32, IsrChangeError),
}

struct Cluster {
    random: Random,
    planted: Planted,
    now: Instant,
    metadata: Metadata,
    nodes: Vec<Node>,
    /// To a node, or to the controller.
    messages: Vec<(Option<NodeId>, Message)>,
    acknowledged: SortedMap<usize, Entry>,
    next_value: u64,
    /// ISR changes are delayed until then, so that they can outlive the follower that they add.
    controller_frozen_until: Instant,
}

impl Cluster {
    fn new(seed: u64, planted: Planted) -> Self {
        let brokers = NODES.iter().map(|node| (*node, (1, false))).collect();
        let mut image = Metadata { partition: partition([0, 1, 2]), isr_min: 2, brokers };
        let node = |_| Node {
            log: Vec::new(),
            high_watermark: Offset(0),
            image: image.clone(),
            leader: None,
            is_up: true,
            broker_epoch: 1,
            is_fetching: false,
            frozen_until: Instant::ZERO,
        };
        let nodes = NODES.iter().map(node).collect();
        image.elect();
        let (random, now) = (Random::new(seed), Instant::ZERO);
        let (messages, acknowledged, next_value) = (Vec::new(), SortedMap::new(), 0);
        let metadata = image;
        Self {
            random,
            planted,
            now,
            metadata,
            nodes,
            messages,
            acknowledged,
            next_value,
            controller_frozen_until: now,
        }
    }

    fn run(mut self) -> Result<(), String> {
        for _ in 0..FAULT_STEPS {
            self.step(true)?;
        }
        for _ in 0..RECOVERY_STEPS {
            self.step(false)?;
        }
        let (written, mut had_full_isr) = (self.acknowledged.len(), false);
        for _ in 0..RECOVERY_STEPS {
            self.step(false)?;
            had_full_isr |= self.metadata.partition.isr.len() == NODES.len();
        }
        if !had_full_isr || self.acknowledged.len() <= written {
            return Err(format!("no progress after healing: {:?}", self.metadata.partition));
        }
        Ok(())
    }

    fn step(&mut self, injects_faults: bool) -> Result<(), String> {
        self.now = self.now + Duration::from_millis(self.random.below(4));
        let node = NODES[self.random.below(3) as usize];
        match self.random.below(100) {
            0 if injects_faults => self.kill(node),
            1..3 => self.start(node),
            3..5 => self.refresh_metadata(node)?,
            5..8 if !injects_faults => self.refresh_metadata(node)?,
            8..30 => self.produce(node),
            30..50 => self.fetch(node),
            50..55 => self.propose(node),
            55 if injects_faults => self.nodes[node.0 as usize].frozen_until = self.now + FREEZE,
            56 if injects_faults => self.metadata.set_min_isr(3 - self.metadata.isr_min),
            57 if injects_faults && self.random.chance(30) => {
                self.controller_frozen_until = self.now + FREEZE
            }
            _ if self.messages.is_empty() => {}
            _ => {
                let index = self.random.below(self.messages.len() as u64) as usize;
                let (to, message) = self.messages.swap_remove(index);
                let is_lost = injects_faults && self.random.chance(50);
                match (to, message) {
                    // The AlterPartition response is lost, so the leader resends the change.
                    (Some(to), Message::Altered(Partition { partition_epoch, .. })) if is_lost => {
                        let unknown =
                            Message::AlterFailed(partition_epoch - 1, IsrChangeError::Unknown);
                        self.messages.push((Some(to), unknown));
                    }
                    (None, message) if self.now < self.controller_frozen_until => {
                        self.messages.push((None, message));
                    }
                    (Some(to), message) => self.deliver(to, message),
                    (None, message) => self.alter_partition(message),
                }
            }
        }
        Ok(())
    }

    /// Crashes a node. It may lose a log suffix, if enough other replicas are in sync.
    fn kill(&mut self, node: NodeId) {
        let others_down = self.nodes.iter().any(|other| !other.is_up);
        let state = &mut self.nodes[node.0 as usize];
        if !state.is_up || others_down {
            return;
        }
        (state.is_up, state.leader, state.is_fetching) = (false, None, false);
        let others = self.metadata.partition.isr.iter().filter(|member| **member != node).count();
        let is_clean = others < self.metadata.isr_min || self.random.chance(50);
        if !is_clean {
            let keep = self.random.below(state.log.len() as u64 + 1) as usize;
            state.log.truncate(keep);
            state.high_watermark = state.high_watermark.min(state.end());
        }
        self.metadata.brokers.entry(node).and_modify(|it| it.1 = true);
        let before = self.metadata.partition.clone();
        self.metadata.leave_isr(node, is_clean);
        if self.metadata.partition.leader == node {
            self.metadata.elect()
        } else if self.metadata.partition != before {
            self.metadata.commit_change()
        }
    }

    fn start(&mut self, node: NodeId) {
        let state = &mut self.nodes[node.0 as usize];
        if std::mem::replace(&mut state.is_up, true) {
            return;
        }
        state.broker_epoch += 1;
        self.metadata.brokers.insert(node, (state.broker_epoch, false));
        if self.metadata.partition.leader == NodeId::NONE {
            self.metadata.elect();
        }
    }

    fn refresh_metadata(&mut self, node: NodeId) -> Result<(), String> {
        let state = &mut self.nodes[node.0 as usize];
        if !state.is_up {
            return Ok(());
        }
        let before = state.image.partition.leader_epoch;
        state.image = self.metadata.clone();
        let partition = &state.image.partition;
        if partition.leader != node {
            if self.planted == Planted::TruncatesToHighWatermark && before < partition.leader_epoch
            {
                state.log.truncate(state.high_watermark.0 as usize);
            }
            state.leader = None;
            return Ok(());
        }
        if let Some(leader) = state.leader.as_mut()
            && leader.leader_epoch() == partition.leader_epoch
        {
            leader.update(self.now, partition);
            self.advance(node);
            return Ok(());
        }
        state.leader = Some(Leader::new(self.now, node, partition, state.end(), LAG_MAX));
        let lost =
            self.acknowledged.iter().find(|(offset, entry)| state.log.get(**offset) != Some(entry));
        lost.map_or(Ok(()), |(offset, entry)| {
            Err(format!("{node} leads without {entry:?} at {offset}, which was acknowledged"))
        })
    }

    fn produce(&mut self, node: NodeId) {
        let state = &mut self.nodes[node.0 as usize];
        let isr_min = state.image.isr_min;
        let Some(leader) = state.leader.as_ref().filter(|it| !it.is_under_min_isr(isr_min)) else {
            return;
        };
        state.log.push(Entry { epoch: leader.leader_epoch(), value: self.next_value });
        self.next_value += 1;
    }

    fn fetch(&mut self, node: NodeId) {
        let state = &mut self.nodes[node.0 as usize];
        let leader = state.image.partition.leader;
        if !state.is_up
            || leader == node
            || leader == NodeId::NONE
            || state.is_fetching
            || state.frozen_until > self.now
        {
            return;
        }
        state.is_fetching = true;
        let (offset, log_start) = (state.end(), Offset(0));
        let from = FollowerFetch {
            node,
            broker_epoch: state.broker_epoch,
            offset,
            sent: offset,
            log_start,
        };
        let last_epoch = state.log.last().map_or(LeaderEpoch::NONE, |entry| entry.epoch);
        let leader_epoch = state.image.partition.leader_epoch;
        self.messages.push((Some(leader), Message::Fetch { from, leader_epoch, last_epoch }));
        // The follower may time out and fetch again.
        if self.random.chance(2) {
            state.is_fetching = false;
        }
    }

    fn propose(&mut self, node: NodeId) {
        let state = &mut self.nodes[node.0 as usize];
        let end = state.end();
        let Some(leader) = state.leader.as_mut() else { return };
        if let Some(change) = leader.propose(self.now, end) {
            self.messages.push((None, Message::Alter(node, change)));
        }
    }

    fn alter_partition(&mut self, message: Message) {
        let Message::Alter(from, change) = message else { unreachable!("{message:?}") };
        let partition = &self.metadata.partition;
        let is_eligible = |(node, epoch): &(NodeId, i64)| {
            *epoch == -1 || self.metadata.is_eligible(*node, *epoch, self.planted)
        };
        let is_current = partition.leader_epoch == change.leader_epoch
            && partition.partition_epoch == change.partition_epoch;
        let response = if !is_current {
            Message::AlterFailed(change.partition_epoch, IsrChangeError::Outdated)
        } else if !change.isr.iter().all(is_eligible) {
            Message::AlterFailed(change.partition_epoch, IsrChangeError::NotApplied)
        } else {
            let isr: Vec<NodeId> = change.isr.iter().map(|(node, _)| *node).collect();
            for node in NODES.iter().filter(|node| !isr.contains(node)) {
                self.metadata.leave_isr(*node, true);
            }
            self.metadata.partition.isr = isr;
            self.metadata.commit_change();
            Message::Altered(self.metadata.partition.clone())
        };
        self.messages.push((Some(from), response));
    }

    fn deliver(&mut self, to: NodeId, message: Message) {
        let state = &mut self.nodes[to.0 as usize];
        if !state.is_up {
            if let Message::Fetch { from, .. } = message {
                self.messages.push((Some(from.node), Message::Nothing));
            }
            return;
        }
        let is_current =
            |epoch| epoch == state.image.partition.leader_epoch && state.leader.is_none();
        match message {
            Message::Fetch { from, leader_epoch, last_epoch } => {
                let response = self.serve_fetch(to, from, leader_epoch, last_epoch);
                self.messages.push((Some(from.node), response));
            }
            Message::Records { from, entries, high_watermark, epoch } => {
                state.is_fetching = false;
                if is_current(epoch) && from == state.end() {
                    state.log.extend(entries);
                    state.high_watermark = high_watermark.min(state.end());
                }
            }
            Message::Diverging { end, epoch } => {
                state.is_fetching = false;
                if is_current(epoch) {
                    let offset = truncation_offset(end, state.epoch_end(end.epoch), state.end());
                    state.log.truncate(offset.0 as usize);
                    state.high_watermark = state.high_watermark.min(offset);
                }
            }
            Message::Nothing => state.is_fetching = false,
            Message::Altered(partition) => {
                let Some(leader) = state.leader.as_mut() else { return };
                if self.planted == Planted::ShrinksOnResponse {
                    leader.update(self.now, &partition);
                } else {
                    leader.on_change_applied(
                        partition.leader_epoch,
                        partition.partition_epoch,
                        &partition.isr,
                    );
                }
                self.advance(to);
            }
            Message::AlterFailed(epoch, failure) => {
                let Some(leader) = state.leader.as_mut() else { return };
                let rolls_back = self.planted == Planted::RollsBackUnknown;
                leader.on_change_failed(
                    epoch,
                    if rolls_back { IsrChangeError::NotApplied } else { failure },
                );
            }
            Message::Alter(..) => unreachable!("only the controller receives Alter"),
        }
    }

    /// Advances the leader's high watermark and acknowledges the records below it.
    fn advance(&mut self, node: NodeId) {
        let (now, planted) = (self.now, self.planted);
        let state = &mut self.nodes[node.0 as usize];
        let Some(leader) = &state.leader else { return };
        let is_eligible = |node, epoch| state.image.is_eligible(node, epoch, planted);
        if let Some(reached) =
            leader.high_watermark(now, state.end(), state.image.isr_min, is_eligible)
        {
            let before = state.high_watermark.0 as usize;
            state.high_watermark = state.high_watermark.max(reached);
            let done = before..state.high_watermark.0 as usize;
            self.acknowledged.extend(done.map(|offset| (offset, state.log[offset])));
        }
    }

    fn serve_fetch(
        &mut self,
        to: NodeId,
        from: FollowerFetch,
        leader_epoch: LeaderEpoch,
        last_epoch: LeaderEpoch,
    ) -> Message {
        let now = self.now;
        let state = &mut self.nodes[to.0 as usize];
        let (log_end, end) = (state.end(), state.epoch_end(last_epoch));
        let leader = state.leader.as_mut().filter(|leader| leader.leader_epoch() == leader_epoch);
        let Some(leader) = leader else { return Message::Nothing };
        let epoch = leader_epoch;
        let diverges = end.epoch < last_epoch || end.end < from.offset;
        if diverges && self.planted != Planted::IgnoresDivergence {
            return Message::Diverging { end, epoch };
        }
        if from.offset > log_end || leader.record_fetch(now, from, log_end).is_err() {
            return Message::Nothing;
        }
        let is_eligible = |node, epoch| state.image.is_eligible(node, epoch, self.planted);
        if let Some(change) =
            leader.propose_expansion(now, from.node, state.high_watermark, is_eligible)
        {
            self.messages.push((None, Message::Alter(to, change)));
        }
        self.advance(to);
        let state = &self.nodes[to.0 as usize];
        let entries = state.log[from.offset.0 as usize..].iter().take(FETCH_MAX).copied().collect();
        Message::Records { from: from.offset, entries, high_watermark: state.high_watermark, epoch }
    }
}

fn run(seed: u64, planted: Planted) -> Result<(), String> {
    Cluster::new(seed, planted).run()
}

#[test]
fn nothing_acknowledged_is_lost_and_all_are_in_sync_again() {
    for seed in 0..SEEDS {
        run(seed, Planted::Nothing).unwrap_or_else(|found| panic!("seed {seed}: {found}"));
    }
}

#[test]
fn planted_faults_are_found() {
    for planted in [
        Planted::TruncatesToHighWatermark,
        Planted::RollsBackUnknown,
        Planted::IgnoresBrokerEpochs,
        Planted::IgnoresDivergence,
        Planted::ShrinksOnResponse,
    ] {
        let loss = |seed| run(seed, planted).err().filter(|found| found.contains("leads without"));
        let found = (0..PLANTED_SEEDS).find_map(loss);
        println!("{planted:?}: {}", found.unwrap_or_else(|| panic!("undetected: {planted:?}")));
    }
}
