//! A deterministic simulation of a quorum, with disks that lose unsynced writes, an unreliable
//! network and clock drift. A fault phase checks safety; then the healed quorum must converge.

mod checks;
mod disk;
mod net;
mod runs;

use base::{Duration, Instant, LeaderEpoch, NodeId, Now, Random, SortedMap, Uuid};
use bytes::Bytes;

use self::checks::Checks;
use self::disk::{Disk, SnapshotState};
use crate::replica::Faults;
use crate::snapshot::SnapshotId;
use crate::*;

const MS: u64 = 1_000_000;
const FAULT_PHASE_MS: u64 = 12_000;
const RECOVERY_PHASE_MS: u64 = 30_000;
/// Stops a livelocked run.
const STEPS_MAX: u64 = 400_000;

type NodeIndex = usize;

#[derive(Clone, Copy, Debug, Default)]
struct Planted {
    faults: Faults,
    /// Outputs do not wait for `quorum-state`.
    votes_before_sync: bool,
}

/// `incarnation` counts a node's starts, so that events from before a crash are dropped.
#[derive(Debug)]
enum Event {
    Request {
        to: NodeIndex,
        from: NodeIndex,
        incarnation: u32,
        peer: Peer,
        id: RequestId,
        request: Request,
    },
    Response {
        to: NodeIndex,
        incarnation: u32,
        peer: Peer,
        id: RequestId,
        reply: Option<Reply>,
    },
    ElectionWritten {
        node: NodeIndex,
        incarnation: u32,
        state: ElectionState,
        written: ElectionWritten,
    },
    Synced {
        node: NodeIndex,
        incarnation: u32,
        operations: u64,
    },
    Truncated {
        node: NodeIndex,
        incarnation: u32,
    },
    Installed {
        node: NodeIndex,
        incarnation: u32,
        id: SnapshotId,
    },
    Tick {
        node: NodeIndex,
        incarnation: u32,
    },
    LeaderUnreachable {
        node: NodeIndex,
        incarnation: u32,
        leader: NodeId,
    },
    Start {
        node: NodeIndex,
    },
    Propose,
    InjectFault,
    /// Crashes a new leader and some other nodes.
    CrashLeader {
        node: NodeIndex,
        incarnation: u32,
    },
}

struct Node {
    key: ReplicaKey,
    raft: Option<Raft>,
    disk: Disk,
    incarnation: u32,
    /// The clock rate, in percent.
    clock_rate: u64,
    /// The snapshot being downloaded, and the bytes received.
    fetched: Option<(SnapshotId, u64)>,
    tick_at: u64,
    /// The senders of requests that await a response.
    inbound: SortedMap<RequestId, (NodeIndex, u32, Peer, RequestId)>,
}

struct Cluster {
    random: Random,
    now: u64,
    events: SortedMap<(u64, u64), Event>,
    sequence: u64,
    nodes: Vec<Node>,
    checks: Checks,
    planted: Planted,
    configured: VoterSet,
    net: net::Net,
    injects_faults: bool,
    changes_voters: bool,
    /// Whether leaders crash soon after their election.
    crashes_leaders: bool,
    timing: Timing,
    /// Added to every write of `quorum-state`.
    write_delay_ms: u64,
    /// All snapshots that were ever taken: equal ids have equal contents.
    snapshots: SortedMap<SnapshotId, SnapshotState>,
    next_value: u64,
    /// The epoch of each Vote request that awaits a response.
    pending_votes: SortedMap<RequestId, LeaderEpoch>,
    /// A hash of all events, if enabled.
    trace: Option<u64>,
}

fn short_timeouts() -> Timing {
    let defaults = Timing::default();
    let tenth = |time: Duration| time / 10;
    Timing {
        election_timeout: tenth(defaults.election_timeout),
        fetch_timeout: tenth(defaults.fetch_timeout),
        election_backoff_max: tenth(defaults.election_backoff_max),
        request_timeout: tenth(defaults.request_timeout),
        retry_backoff: tenth(defaults.retry_backoff),
        fetch_wait: tenth(defaults.fetch_wait),
    }
}

fn own_voter(key: ReplicaKey) -> Voter {
    let port = u16::try_from(key.id.0).expect("small");
    let endpoint = VoterEndpoint { listener: "CONTROLLER".into(), host: "localhost".into(), port };
    Voter { key, endpoints: vec![endpoint], kraft_versions: (0, 1) }
}

impl Cluster {
    fn new(seed: u64, planted: Planted) -> Self {
        let root = Random::new(seed);
        let mut shape = root.fork("shape");
        let voter_count = [1, 3, 3, 3, 5][usize::try_from(shape.below(5)).expect("small")];
        let count = voter_count + usize::try_from(shape.below(3)).expect("small");
        let is_static = shape.chance(30);
        let crashes_leaders = shape.chance(40);
        let key = |at: usize| ReplicaKey {
            id: NodeId(i32::try_from(at + 1).expect("small")),
            directory: Uuid([u8::try_from(at + 1).expect("small"); 16]),
        };
        let voters = VoterSet::new((0..voter_count).map(|at| own_voter(key(at))).collect());
        let bootstrap = SnapshotState {
            id: SnapshotId::BOOTSTRAP,
            kraft_version: i16::from(!is_static),
            voters: (!is_static).then(|| voters.clone()),
        };
        let node = |at: usize| Node {
            key: key(at),
            raft: None,
            disk: Disk::new(bootstrap.clone()),
            incarnation: 0,
            clock_rate: 80 + Random::new(seed ^ at as u64).below(40),
            fetched: None,
            tick_at: 0,
            inbound: SortedMap::new(),
        };
        let nodes: Vec<Node> = (0..count).map(node).collect();
        let mut cluster = Self {
            random: root.fork("events"),
            now: 0,
            events: SortedMap::new(),
            sequence: 0,
            checks: Checks::default(),
            planted,
            configured: if is_static { voters } else { VoterSet::default() },
            net: net::Net::new(shape.chance(70)),
            injects_faults: true,
            changes_voters: shape.chance(50),
            crashes_leaders,
            timing: if crashes_leaders { short_timeouts() } else { Timing::default() },
            write_delay_ms: 0,
            snapshots: SortedMap::new(),
            next_value: 0,
            pending_votes: SortedMap::new(),
            trace: None,
            nodes,
        };
        for node in 0..cluster.nodes.len() {
            cluster.start(node);
        }
        cluster.after_ms(50, Event::Propose);
        cluster.after_ms(100, Event::InjectFault);
        cluster
    }

    /// Returns the first violation.
    fn run(&mut self) -> Result<(), String> {
        let mut steps = 0;
        while let Some(((at, _), event)) = self.events.pop_first() {
            self.now = at;
            steps += 1;
            if self.injects_faults && self.now > FAULT_PHASE_MS * MS {
                self.heal();
            }
            if self.now > (FAULT_PHASE_MS + RECOVERY_PHASE_MS) * MS
                || (!self.injects_faults && self.has_converged())
            {
                break;
            }
            if steps > STEPS_MAX {
                return Err(format!("{STEPS_MAX} steps took {} ms", self.now / MS));
            }
            self.trace_event(&event);
            self.dispatch(event);
            if let Some(violation) = self.checks.violation.take() {
                return Err(format!("{} ms: {violation}", self.now / MS));
            }
        }
        if self.has_converged() { Ok(()) } else { Err(self.liveness_failure()) }
    }

    /// Kills the leader of a healthy quorum and returns the time until the next one, if any. With
    /// `is_refused`, the other nodes see refused connections instead of a timeout.
    fn failover_ms(&mut self, is_refused: bool, write_delay_ms: u64) -> Option<u64> {
        self.injects_faults = false;
        self.net.heal();
        let leads = |node: &Node| node.raft.as_ref().is_some_and(Raft::is_leader);
        self.run_until(5_000, |_| false);
        let leader = self.nodes.iter().position(leads)?;
        let id = self.nodes[leader].key.id;
        self.nodes[leader].raft = None;
        self.write_delay_ms = write_delay_ms;
        for node in (0..self.nodes.len()).filter(|_| is_refused) {
            let (incarnation, wait) = (self.nodes[node].incarnation, self.between(200, 4_000));
            self.after(wait, Event::LeaderUnreachable { node, incarnation, leader: id });
        }
        let died_at = self.now;
        let has_leader = |cluster: &Self| cluster.nodes.iter().any(leads);
        self.run_until(25_000, has_leader).then(|| (self.now - died_at) / MS)
    }

    /// Returns whether `is_done` held in time.
    fn run_until(&mut self, until_ms: u64, is_done: impl Fn(&Self) -> bool) -> bool {
        while self.now < until_ms * MS && !is_done(self) {
            let ((at, _), event) = self.events.pop_first().expect("an event is scheduled");
            self.now = at;
            self.dispatch(event);
        }
        is_done(self)
    }

    fn heal(&mut self) {
        self.injects_faults = false;
        self.net.heal();
        for node in 0..self.nodes.len() {
            if self.nodes[node].raft.is_none() {
                self.start(node);
            }
        }
        self.checks.healed_at = Some(self.checks.committed_end());
    }

    /// Whether there is one leader, a commit since healing, and every replica has caught up.
    fn has_converged(&self) -> bool {
        let replicas: Vec<_> = self.nodes.iter().filter_map(|node| node.raft.as_ref()).collect();
        let leaders = replicas.iter().filter(|raft| raft.is_leader()).count();
        let high_watermarks: Vec<_> = replicas.iter().map(|raft| raft.high_watermark()).collect();
        let progressed = self.checks.healed_at.is_some_and(|at| at < self.checks.committed_end());
        leaders == 1
            && progressed
            && replicas.len() == self.nodes.len()
            && high_watermarks.iter().all(|offset| *offset == Some(replicas[0].end_offset()))
            && replicas.iter().all(|raft| raft.end_offset() == replicas[0].end_offset())
            && replicas.iter().all(|raft| raft.voters() == replicas[0].voters())
    }

    fn liveness_failure(&self) -> String {
        let state = |node: &Node| {
            let raft = node.raft.as_ref().expect("all are up");
            let (end, high_watermark) = (raft.end_offset(), raft.high_watermark());
            let voters = raft.voters().ids();
            format!(
                "\n  {:?} {:?} {end} {high_watermark:?} {voters:?}",
                node.key.id,
                raft.election()
            )
        };
        if std::env::var("RAFT_DEBUG").is_ok() {
            for node in &self.nodes {
                println!("{:#?}", node.raft);
            }
        }
        let states: String = self.nodes.iter().map(state).collect();
        format!("the quorum did not converge: {states}")
    }

    fn after_ms(&mut self, ms: u64, event: Event) {
        self.after(ms * MS, event);
    }

    fn after(&mut self, nanos: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + nanos, self.sequence), event);
    }

    fn between(&mut self, from_us: u64, to_us: u64) -> u64 {
        (from_us + self.random.below(to_us - from_us)) * 1_000
    }

    fn clock(&self, node: NodeIndex) -> Now {
        let mono = Instant::from_nanos(self.now / 100 * self.nodes[node].clock_rate);
        Now { mono, wall_ms: i64::try_from(self.now / MS).expect("small") }
    }

    fn trace_event(&mut self, event: &Event) {
        let Some(trace) = &mut self.trace else { return };
        for byte in format!("{} {event:?}", self.now).bytes() {
            *trace = (*trace ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }

    fn is_alive(&self, node: NodeIndex, incarnation: u32) -> bool {
        self.nodes[node].incarnation == incarnation && self.nodes[node].raft.is_some()
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Start { node } if self.nodes[node].raft.is_none() => self.start(node),
            Event::Propose => self.propose(),
            Event::InjectFault => self.inject_fault(),
            Event::CrashLeader { node, incarnation }
                if self.injects_faults && self.is_alive(node, incarnation) =>
            {
                self.crash(node);
                for other in 0..self.nodes.len() {
                    if self.nodes[other].raft.is_some() && self.random.chance(25) {
                        self.crash(other);
                    }
                }
            }
            Event::Request { to, from, incarnation, peer, id, request } => {
                self.deliver_request(to, (from, incarnation, peer, id), &request);
            }
            Event::Response { to, incarnation, peer, id, reply }
                if self.is_alive(to, incarnation) =>
            {
                self.step(to, |raft, now, out| raft.on_response(now, peer, id, reply, out));
            }
            Event::ElectionWritten { node, incarnation, state, written }
                if self.is_alive(node, incarnation) =>
            {
                self.nodes[node].disk.election = Some(state);
                self.step(node, |raft, now, out| raft.on_election_written(now, written, out));
            }
            Event::Synced { node, incarnation, operations } if self.is_alive(node, incarnation) => {
                if let Some(offset) = self.nodes[node].disk.synced(operations) {
                    self.step(node, |raft, now, out| raft.on_synced(now, offset, out));
                }
            }
            Event::Truncated { node, incarnation } if self.is_alive(node, incarnation) => {
                self.step(node, |raft, now, out| raft.on_truncated(now, out));
            }
            Event::Installed { node, incarnation, id } if self.is_alive(node, incarnation) => {
                let snap = self.snapshots[&id].clone();
                self.nodes[node].disk.install(snap.clone());
                self.step(node, |raft, now, out| {
                    let installed = (id, net::SNAPSHOT_BYTES);
                    raft.on_snapshot_installed(
                        now,
                        installed,
                        snap.kraft_version,
                        snap.voters,
                        out,
                    );
                });
            }
            Event::Tick { node, incarnation } if self.is_alive(node, incarnation) => {
                self.step(node, |raft, now, out| raft.on_tick(now, out));
            }
            Event::LeaderUnreachable { node, incarnation, leader }
                if self.is_alive(node, incarnation) =>
            {
                self.step(node, |raft, now, out| raft.on_leader_unreachable(now, leader, out));
            }
            // A stale event.
            _ => {}
        }
    }

    fn start(&mut self, node: NodeIndex) {
        let now = self.clock(node);
        let seed = self.random.next_u64();
        let timing = self.timing;
        let bootstrap_servers = if self.configured.is_empty() { self.nodes.len() } else { 0 };
        let replica = &mut self.nodes[node];
        let mut raft = Raft::new(Params {
            own: own_voter(replica.key),
            cluster_id: "cluster".into(),
            configured_voters: self.configured.clone(),
            bootstrap_servers,
            auto_join: false,
            fetch_bytes_max: 1 << 20,
            snapshot_chunk_bytes_max: 1 << 20,
            timing,
            random: Random::new(seed),
        });
        replica.disk.load_into(&mut raft);
        raft.faults = self.planted.faults;
        raft.skip_election_sync(self.planted.votes_before_sync);
        let mut out = Vec::new();
        if let Err(error) = raft.start(now, replica.disk.election, &mut out) {
            return self.checks.fail(format!("a replica cannot start: {error}"));
        }
        replica.incarnation += 1;
        replica.raft = Some(raft);
        replica.fetched = None;
        replica.tick_at = 0;
        replica.inbound.clear();
        self.checks.on_start(replica.key);
        self.perform(node, out);
    }

    fn crash(&mut self, node: NodeIndex) {
        let replica = &mut self.nodes[node];
        let leads = replica.raft.as_ref().is_some_and(Raft::is_leader);
        replica.raft = None;
        replica.disk.crash(&mut self.random);
        let leader = replica.key.id;
        let downtime_ms = 50 + self.random.below(if self.crashes_leaders { 400 } else { 3_000 });
        self.after_ms(downtime_ms, Event::Start { node });
        // A process crash closes its sockets; a machine failure does not.
        if leads && self.random.chance(60) {
            for other in 0..self.nodes.len() {
                let incarnation = self.nodes[other].incarnation;
                let wait = self.between(200, 4_000);
                self.after(wait, Event::LeaderUnreachable { node: other, incarnation, leader });
            }
        }
    }

    fn step(&mut self, node: NodeIndex, act: impl FnOnce(&mut Raft, Now, &mut Vec<Output>)) {
        let now = self.clock(node);
        let mut out = Vec::new();
        let raft = self.nodes[node].raft.as_mut().expect("the node is running");
        act(raft, now, &mut out);
        self.perform(node, out);
    }

    fn perform(&mut self, node: NodeIndex, out: Vec<Output>) {
        let incarnation = self.nodes[node].incarnation;
        for output in out {
            match output {
                Output::WriteElection(state, written) => {
                    let wait = self.between(300, 30_000) + self.write_delay_ms * MS;
                    self.after(wait, Event::ElectionWritten { node, incarnation, state, written });
                }
                Output::Append(batch) => {
                    let operations = self.nodes[node].disk.append(batch);
                    let is_slow = self.between(0, 8) == 0;
                    let wait = self.between(300, if is_slow { 300_000 } else { 20_000 });
                    self.after(wait, Event::Synced { node, incarnation, operations });
                }
                Output::Truncate(offset) => {
                    self.nodes[node].disk.truncate(offset);
                    let wait = self.between(100, 3_000);
                    self.after(wait, Event::Truncated { node, incarnation });
                }
                Output::Send { to, id, request } => self.send(node, to, id, request),
                Output::Reply { id, reply } => self.respond(node, id, reply),
                Output::Leading(epoch) => self.on_elected(node, epoch),
                Output::Following { .. } => {}
                Output::Conflict { .. } | Output::ConflictReported(_) => {
                    self.checks.fail(format!("{output:?}, although no disk was lost"));
                }
                Output::HighWatermark(offset) => {
                    let replica = &self.nodes[node];
                    let raft = replica.raft.as_ref().expect("the node is running");
                    let epoch = raft.election().epoch;
                    self.checks.high_watermark(replica.key, &replica.disk, epoch, offset);
                    self.nodes[node].disk.store_committed(offset);
                }
                Output::SnapshotChunk { id, position, bytes } => {
                    let received = position + bytes.len() as u64;
                    assert!(position == 0 || self.nodes[node].fetched == Some((id, position)));
                    self.nodes[node].fetched = Some((id, received));
                }
                Output::InstallSnapshot(id) => {
                    assert_eq!(self.nodes[node].fetched.take(), Some((id, net::SNAPSHOT_BYTES)));
                    let wait = self.between(300, 20_000);
                    self.after(wait, Event::Installed { node, incarnation, id });
                }
            }
        }
        if let Some(violation) = self.nodes[node].disk.violation.take() {
            self.checks.fail(violation);
        }
        self.schedule_tick(node);
    }

    fn on_elected(&mut self, node: NodeIndex, epoch: LeaderEpoch) {
        let replica = &self.nodes[node];
        self.checks.on_elected(replica.key, &replica.disk, epoch);
        if self.crashes_leaders {
            let (incarnation, longest) =
                (replica.incarnation, if self.random.chance(80) { 30_000 } else { 2_000_000 });
            let wait = self.between(100, longest);
            self.after(wait, Event::CrashLeader { node, incarnation });
        }
    }

    fn schedule_tick(&mut self, node: NodeIndex) {
        let now = self.clock(node).mono;
        let replica = &self.nodes[node];
        let Some(raft) = &replica.raft else { return };
        let timer = raft.next_timer(now);
        if timer == Instant::FAR_FUTURE {
            return;
        }
        let at = (timer.as_nanos() / replica.clock_rate + 1) * 100;
        let (incarnation, wait) = (replica.incarnation, at.saturating_sub(self.now));
        // An earlier tick is there already; a later one does no harm.
        if replica.tick_at > self.now && replica.tick_at <= at {
            return;
        }
        self.nodes[node].tick_at = at.max(self.now + 1);
        self.after(wait.max(1), Event::Tick { node, incarnation });
    }

    fn propose(&mut self) {
        let wait = 10 + self.random.below(if self.injects_faults { 150 } else { 400 });
        self.after_ms(wait, Event::Propose);
        let leads = |node: &Node| node.raft.as_ref().is_some_and(Raft::is_leader);
        for node in 0..self.nodes.len() {
            if !leads(&self.nodes[node]) || (!self.injects_faults && self.has_progressed()) {
                continue;
            }
            self.next_value += 1;
            let value = Bytes::copy_from_slice(&self.next_value.to_be_bytes());
            let values = vec![value; 1 + usize::try_from(self.random.below(3)).expect("small")];
            self.step(node, |raft, now, out| {
                raft.append(now, &values, out).expect("the node is the leader");
            });
        }
    }

    fn has_progressed(&self) -> bool {
        self.checks.healed_at.is_some_and(|at| at < self.checks.committed_end())
    }

    fn inject_fault(&mut self) {
        if !self.injects_faults {
            return;
        }
        let wait = 20 + self.random.below(500);
        self.after_ms(wait, Event::InjectFault);
        let count = self.nodes.len() as u64;
        let node = usize::try_from(self.random.below(count)).expect("small");
        let other = usize::try_from(self.random.below(count)).expect("small");
        match self.random.below(100) {
            0..20 if self.nodes[node].raft.is_some() => self.crash(node),
            20..40 => self.net.partition(node, other),
            40..50 => self.net.heal_partitions(),
            50..58 if self.nodes[node].raft.is_some() => {
                let leader = self.nodes[other].key.id;
                self.step(node, |raft, now, out| raft.on_leader_unreachable(now, leader, out));
            }
            58..62 if self.nodes[node].raft.is_some() => {
                self.step(node, |raft, now, out| raft.resign(now, out));
            }
            62..85 if self.nodes[node].raft.is_some() => self.take_snapshot(node),
            85..100 if self.changes_voters => self.change_voters(other),
            _ => {}
        }
    }

    /// Snapshots the committed records, and sometimes deletes the covered log prefix.
    fn take_snapshot(&mut self, node: NodeIndex) {
        let drops = self.random.chance(60);
        let replica = &mut self.nodes[node];
        let raft = replica.raft.as_mut().expect("the node is running");
        // `Raft::high_watermark` may cover appends that are still in the outbox.
        let Some(high_watermark) = self.checks.reported_high_watermark(replica.key) else { return };
        let Some(snap) = replica.disk.snapshot_at(high_watermark) else { return };
        raft.add_snapshot(snap.id, net::SNAPSHOT_BYTES);
        if drops {
            for id in replica.disk.drop_old_snapshots() {
                raft.drop_snapshot(id);
            }
        }
        let known = self.snapshots.entry(snap.id).or_insert_with(|| snap.clone());
        if *known != snap {
            self.checks.fail(format!("two snapshots {:?} differ", snap.id));
        }
    }

    /// Requests the addition or removal of `node`, or the upgrade of a static quorum.
    fn change_voters(&mut self, node: NodeIndex) {
        let voter = self.nodes[node].key;
        let leads = |node: &Node| node.raft.as_ref().is_some_and(Raft::is_leader);
        let Some(leader) = self.nodes.iter().position(leads) else { return };
        let raft = self.nodes[leader].raft.as_ref().expect("the node is the leader");
        if raft.kraft_version() == 0 {
            return self.step(leader, |raft, now, out| {
                let _ = raft.upgrade_kraft_version(now, 1, false, out);
            });
        }
        let body = match raft.voters().get(voter.id) {
            Some(_) if raft.voters().len() <= 2 => return,
            Some(_) => RequestBody::RemoveVoter { voter },
            None => {
                let endpoints = own_voter(voter).endpoints;
                RequestBody::AddVoter { voter, endpoints, ack_when_committed: true }
            }
        };
        let request = Request { cluster_id: None, body };
        let id = self.net.next_id();
        self.step(leader, |raft, now, out| raft.on_request(now, id, &request, out));
    }
}
