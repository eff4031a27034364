//! Three replicas, a controller and clients in one test: replicas die and come back, some without
//! the end of their log; messages are late or lost, and metadata old. One seed is one run. Nothing
//! that was acknowledged may be missing in the log of a later leader.

use base::{Duration, Instant, LeaderEpoch, NodeId, Offset, Random, SortedMap};
use metadata::Partition;

use crate::{Change, EpochEnd, Fetched, Leader, Refusal, cut_by_epochs};

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const LAG_MAX: Duration = Duration::from_millis(100);
/// How long a process stands still.
const FREEZE: Duration = Duration::from_millis(250);
const STORM_STEPS: u32 = 3_000;
const CALM_STEPS: u32 = 3_000;
/// Entries of one answer.
const FETCH_MAX: usize = 10;
const SEEDS: u64 = 300;
const PLANTED_SEEDS: u64 = 3_000;

/// What is done wrong on purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Planted {
    #[default]
    Nothing,
    /// A follower of a new leader cuts its log at its own high watermark.
    CutsByWatermark,
    /// A change without an answer is taken back.
    TakesBackUnknown,
    /// A replica joins the ISR whatever incarnation of it has fetched.
    IgnoresBrokerEpochs,
    /// The leader takes a follower's offset without a look at its epoch.
    IgnoresDivergence,
    /// An ISR has shrunk as soon as the controller answers, whatever else the metadata will say.
    TakesAnswersForMetadata,
}

/// A partition of these replicas that are all in sync, and led by the first.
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
    fn may_join(&self, node: NodeId, epoch: i64, planted: Planted) -> bool {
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
        self.settle();
    }

    /// `min.insync.replicas` is altered. The partition changes only where somebody is not eligible
    /// any more.
    fn demand(&mut self, isr_min: usize) {
        self.isr_min = isr_min;
        if !self.partition.elr.is_empty() && self.partition.isr.len() >= isr_min {
            self.settle();
        }
    }

    fn settle(&mut self) {
        let partition = &mut self.partition;
        partition.partition_epoch += 1;
        let (isr, isr_min) = (&partition.isr, self.isr_min);
        partition.elr.retain(|node| isr.len() < isr_min && !isr.contains(node));
    }

    fn leave_isr(&mut self, node: NodeId, keeps_all: bool) {
        let partition = &mut self.partition;
        if partition.isr.contains(&node) {
            partition.isr.retain(|member| *member != node);
            partition.elr.push(node);
        }
        if !keeps_all {
            partition.elr.retain(|member| *member != node);
        }
    }
}

#[derive(Debug)]
struct Node {
    log: Vec<Entry>,
    high_watermark: Offset,
    seen: Metadata,
    leader: Option<Leader>,
    is_up: bool,
    broker_epoch: i64,
    fetches: bool,
    /// It asks its leader for nothing before this time.
    frozen_until: Instant,
}

impl Node {
    fn end(&self) -> Offset {
        Offset(i64::try_from(self.log.len()).expect("it is short"))
    }

    fn epoch_end(&self, epoch: LeaderEpoch) -> EpochEnd {
        let end = self.log.partition_point(|entry| entry.epoch <= epoch);
        let epoch = end.checked_sub(1).map_or(epoch, |last| self.log[last].epoch);
        EpochEnd { epoch, end: Offset(end as i64) }
    }
}

#[derive(Clone, Debug)]
enum Message {
    Fetch { from: Fetched, leader_epoch: LeaderEpoch, last_epoch: LeaderEpoch },
    Records { from: Offset, entries: Vec<Entry>, high_watermark: Offset, epoch: LeaderEpoch },
    Diverging { end: EpochEnd, epoch: LeaderEpoch },
    Nothing,
    Alter(NodeId, Change),
    Altered(Partition),
    Refused(i32, Refusal),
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
        let mut seen = Metadata { partition: partition([0, 1, 2]), isr_min: 2, brokers };
        let node = |_| Node {
            log: Vec::new(),
            high_watermark: Offset(0),
            seen: seen.clone(),
            leader: None,
            is_up: true,
            broker_epoch: 1,
            fetches: false,
            frozen_until: Instant::ZERO,
        };
        let nodes = NODES.iter().map(node).collect();
        seen.elect();
        let (random, now) = (Random::new(seed), Instant::ZERO);
        let (messages, acknowledged, next_value) = (Vec::new(), SortedMap::new(), 0);
        let metadata = seen;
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
        for _ in 0..STORM_STEPS {
            self.step(true)?;
        }
        for _ in 0..CALM_STEPS {
            self.step(false)?;
        }
        let (written, mut was_whole) = (self.acknowledged.len(), false);
        for _ in 0..CALM_STEPS {
            self.step(false)?;
            was_whole |= self.metadata.partition.isr.len() == NODES.len();
        }
        if !was_whole || self.acknowledged.len() <= written {
            return Err(format!("it does not get on: {:?}", self.metadata.partition));
        }
        Ok(())
    }

    fn step(&mut self, is_storm: bool) -> Result<(), String> {
        self.now = self.now + Duration::from_millis(self.random.below(4));
        let node = NODES[self.random.below(3) as usize];
        match self.random.below(100) {
            0 if is_storm => self.kill(node),
            1..3 => self.start(node),
            3..5 => self.learn(node)?,
            5..8 if !is_storm => self.learn(node)?,
            8..30 => self.produce(node),
            30..50 => self.fetch(node),
            50..55 => self.propose(node),
            55 if is_storm => self.nodes[node.0 as usize].frozen_until = self.now + FREEZE,
            56 if is_storm => self.metadata.demand(3 - self.metadata.isr_min),
            57 if is_storm && self.random.chance(30) => {
                self.controller_frozen_until = self.now + FREEZE
            }
            _ if self.messages.is_empty() => {}
            _ => {
                let index = self.random.below(self.messages.len() as u64) as usize;
                let (to, message) = self.messages.swap_remove(index);
                let is_lost = is_storm && self.random.chance(50);
                match (to, message) {
                    // An answer of the controller is lost: its question is asked again.
                    (Some(to), Message::Altered(Partition { partition_epoch, .. })) if is_lost => {
                        let unknown = Message::Refused(partition_epoch - 1, Refusal::Unknown);
                        self.messages.push((Some(to), unknown));
                    }
                    (None, message) if self.now < self.controller_frozen_until => {
                        self.messages.push((None, message));
                    }
                    (Some(to), message) => self.deliver(to, message),
                    (None, message) => self.control(message),
                }
            }
        }
        Ok(())
    }

    /// A process dies. Its disk loses the end of the log if the others have it.
    fn kill(&mut self, node: NodeId) {
        let others_down = self.nodes.iter().any(|other| !other.is_up);
        let at = &mut self.nodes[node.0 as usize];
        if !at.is_up || others_down {
            return;
        }
        (at.is_up, at.leader, at.fetches) = (false, None, false);
        let others = self.metadata.partition.isr.iter().filter(|member| **member != node).count();
        let is_clean = others < self.metadata.isr_min || self.random.chance(50);
        if !is_clean {
            let keep = self.random.below(at.log.len() as u64 + 1) as usize;
            at.log.truncate(keep);
            at.high_watermark = at.high_watermark.min(at.end());
        }
        self.metadata.brokers.entry(node).and_modify(|it| it.1 = true);
        let before = self.metadata.partition.clone();
        self.metadata.leave_isr(node, is_clean);
        if self.metadata.partition.leader == node {
            self.metadata.elect()
        } else if self.metadata.partition != before {
            self.metadata.settle()
        }
    }

    fn start(&mut self, node: NodeId) {
        let at = &mut self.nodes[node.0 as usize];
        if std::mem::replace(&mut at.is_up, true) {
            return;
        }
        at.broker_epoch += 1;
        self.metadata.brokers.insert(node, (at.broker_epoch, false));
        if self.metadata.partition.leader == NodeId::NONE {
            self.metadata.elect();
        }
    }

    /// Newer metadata arrive.
    fn learn(&mut self, node: NodeId) -> Result<(), String> {
        let at = &mut self.nodes[node.0 as usize];
        if !at.is_up {
            return Ok(());
        }
        let before = at.seen.partition.leader_epoch;
        at.seen = self.metadata.clone();
        let partition = &at.seen.partition;
        if partition.leader != node {
            if self.planted == Planted::CutsByWatermark && before < partition.leader_epoch {
                at.log.truncate(at.high_watermark.0 as usize);
            }
            at.leader = None;
            return Ok(());
        }
        if let Some(leader) = at.leader.as_mut()
            && leader.leader_epoch() == partition.leader_epoch
        {
            leader.update(self.now, partition);
            self.advance(node);
            return Ok(());
        }
        at.leader = Some(Leader::new(self.now, node, partition, at.end(), LAG_MAX));
        let lost =
            self.acknowledged.iter().find(|(offset, entry)| at.log.get(**offset) != Some(entry));
        lost.map_or(Ok(()), |(offset, entry)| {
            Err(format!("{node} leads without {entry:?} at {offset}, which was acknowledged"))
        })
    }

    fn produce(&mut self, node: NodeId) {
        let at = &mut self.nodes[node.0 as usize];
        let isr_min = at.seen.isr_min;
        let Some(leader) = at.leader.as_ref().filter(|it| !it.is_under_min_isr(isr_min)) else {
            return;
        };
        at.log.push(Entry { epoch: leader.leader_epoch(), value: self.next_value });
        self.next_value += 1;
    }

    fn fetch(&mut self, node: NodeId) {
        let at = &mut self.nodes[node.0 as usize];
        let leader = at.seen.partition.leader;
        if !at.is_up
            || leader == node
            || leader == NodeId::NONE
            || at.fetches
            || at.frozen_until > self.now
        {
            return;
        }
        at.fetches = true;
        let (offset, log_start) = (at.end(), Offset(0));
        let from = Fetched { node, broker_epoch: at.broker_epoch, offset, log_start };
        let last_epoch = at.log.last().map_or(LeaderEpoch::NONE, |entry| entry.epoch);
        let leader_epoch = at.seen.partition.leader_epoch;
        self.messages.push((Some(leader), Message::Fetch { from, leader_epoch, last_epoch }));
        // The answer may be lost, and the connection with it: then the follower asks again.
        if self.random.chance(2) {
            at.fetches = false;
        }
    }

    fn propose(&mut self, node: NodeId) {
        let at = &mut self.nodes[node.0 as usize];
        let end = at.end();
        let Some(leader) = at.leader.as_mut() else { return };
        if let Some(change) = leader.propose(self.now, end) {
            self.messages.push((None, Message::Alter(node, change)));
        }
    }

    fn control(&mut self, message: Message) {
        let Message::Alter(from, change) = message else { unreachable!("{message:?}") };
        let partition = &self.metadata.partition;
        let is_eligible = |(node, epoch): &(NodeId, i64)| {
            *epoch == -1 || self.metadata.may_join(*node, *epoch, self.planted)
        };
        let is_current = partition.leader_epoch == change.leader_epoch
            && partition.partition_epoch == change.partition_epoch;
        let answer = if !is_current {
            Message::Refused(change.partition_epoch, Refusal::Outdated)
        } else if !change.isr.iter().all(is_eligible) {
            Message::Refused(change.partition_epoch, Refusal::NotMade)
        } else {
            let isr: Vec<NodeId> = change.isr.iter().map(|(node, _)| *node).collect();
            for node in NODES.iter().filter(|node| !isr.contains(node)) {
                self.metadata.leave_isr(*node, true);
            }
            self.metadata.partition.isr = isr;
            self.metadata.settle();
            Message::Altered(self.metadata.partition.clone())
        };
        self.messages.push((Some(from), answer));
    }

    fn deliver(&mut self, to: NodeId, message: Message) {
        let at = &mut self.nodes[to.0 as usize];
        if !at.is_up {
            if let Message::Fetch { from, .. } = message {
                self.messages.push((Some(from.node), Message::Nothing));
            }
            return;
        }
        let is_current = |epoch| epoch == at.seen.partition.leader_epoch && at.leader.is_none();
        match message {
            Message::Fetch { from, leader_epoch, last_epoch } => {
                let answer = self.serve(to, from, leader_epoch, last_epoch);
                self.messages.push((Some(from.node), answer));
            }
            Message::Records { from, entries, high_watermark, epoch } => {
                at.fetches = false;
                if is_current(epoch) && from == at.end() {
                    at.log.extend(entries);
                    at.high_watermark = high_watermark.min(at.end());
                }
            }
            Message::Diverging { end, epoch } => {
                at.fetches = false;
                if is_current(epoch) {
                    let cut = cut_by_epochs(end, at.epoch_end(end.epoch), at.end());
                    at.log.truncate(cut.0 as usize);
                    at.high_watermark = at.high_watermark.min(cut);
                }
            }
            Message::Nothing => at.fetches = false,
            Message::Altered(partition) => {
                let Some(leader) = at.leader.as_mut() else { return };
                if self.planted == Planted::TakesAnswersForMetadata {
                    leader.update(self.now, &partition);
                } else {
                    leader.changed(
                        partition.leader_epoch,
                        partition.partition_epoch,
                        &partition.isr,
                    );
                }
                self.advance(to);
            }
            Message::Refused(epoch, refusal) => {
                let Some(leader) = at.leader.as_mut() else { return };
                let takes_back = self.planted == Planted::TakesBackUnknown;
                leader.refused(epoch, if takes_back { Refusal::NotMade } else { refusal });
            }
            Message::Alter(..) => unreachable!("it is for the controller"),
        }
    }

    /// A leader acknowledges what it may by now.
    fn advance(&mut self, node: NodeId) {
        let (now, planted) = (self.now, self.planted);
        let at = &mut self.nodes[node.0 as usize];
        let Some(leader) = &at.leader else { return };
        let may_join = |node, epoch| at.seen.may_join(node, epoch, planted);
        if let Some(reached) = leader.high_watermark(now, at.end(), at.seen.isr_min, may_join) {
            let before = at.high_watermark.0 as usize;
            at.high_watermark = at.high_watermark.max(reached);
            let done = before..at.high_watermark.0 as usize;
            self.acknowledged.extend(done.map(|offset| (offset, at.log[offset])));
        }
    }

    fn serve(
        &mut self,
        to: NodeId,
        from: Fetched,
        leader_epoch: LeaderEpoch,
        last_epoch: LeaderEpoch,
    ) -> Message {
        let now = self.now;
        let at = &mut self.nodes[to.0 as usize];
        let (log_end, end) = (at.end(), at.epoch_end(last_epoch));
        let leader = at.leader.as_mut().filter(|leader| leader.leader_epoch() == leader_epoch);
        let Some(leader) = leader else { return Message::Nothing };
        let epoch = leader_epoch;
        let diverges = end.epoch < last_epoch || end.end < from.offset;
        if diverges && self.planted != Planted::IgnoresDivergence {
            return Message::Diverging { end, epoch };
        }
        if from.offset > log_end || leader.fetched(now, from, log_end).is_err() {
            return Message::Nothing;
        }
        let may_join = |node, epoch| at.seen.may_join(node, epoch, self.planted);
        if let Some(change) = leader.propose_expansion(now, from.node, at.high_watermark, may_join)
        {
            self.messages.push((None, Message::Alter(to, change)));
        }
        self.advance(to);
        let at = &self.nodes[to.0 as usize];
        let entries = at.log[from.offset.0 as usize..].iter().take(FETCH_MAX).copied().collect();
        Message::Records { from: from.offset, entries, high_watermark: at.high_watermark, epoch }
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
        Planted::CutsByWatermark,
        Planted::TakesBackUnknown,
        Planted::IgnoresBrokerEpochs,
        Planted::IgnoresDivergence,
        Planted::TakesAnswersForMetadata,
    ] {
        let loss = |seed| run(seed, planted).err().filter(|found| found.contains("leads without"));
        let found = (0..PLANTED_SEEDS).find_map(loss);
        println!("{planted:?}: {}", found.unwrap_or_else(|| panic!("nobody finds {planted:?}")));
    }
}
