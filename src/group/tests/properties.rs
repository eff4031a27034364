//! Invariants under random joins, syncs, heartbeats, leaves, timeouts and restarts.

use base::SortedMap;
use proptest::prelude::*;
use protocol::leave_group_request::MemberIdentity;
use protocol::{ErrorCode, HeartbeatRequest, LeaveGroupRequest, Str};

use super::world::{World, commit, durable_state, join, sync};
use crate::classic::group::{Group, GroupState};
use crate::{GroupConfig, GroupReply, GroupRequest};

const GROUP: &str = "g";
const CLIENTS: usize = 5;

#[derive(Clone, Debug)]
enum Step {
    Join(usize),
    Sync(usize),
    Heartbeat(usize),
    Commit(usize),
    Leave(usize),
    /// The client loses its member id, as in a restart.
    Forget(usize),
    AdvanceMs(i64),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let client = 0..CLIENTS;
    prop_oneof![
        6 => client.clone().prop_map(Step::Join),
        6 => client.clone().prop_map(Step::Sync),
        3 => client.clone().prop_map(Step::Heartbeat),
        2 => client.clone().prop_map(Step::Commit),
        1 => client.clone().prop_map(Step::Leave),
        1 => client.prop_map(Step::Forget),
        3 => (1_i64..15_000).prop_map(Step::AdvanceMs),
        1 => Just(Step::Restart),
    ]
}

#[derive(Debug, Default)]
struct Client {
    member: Str,
    generation: i32,
    is_leader: bool,
    members: Vec<Str>,
    pending: Vec<u64>,
}

#[derive(Debug)]
struct Simulation {
    world: World,
    clients: Vec<Client>,
    /// The leader and the protocol of each generation.
    generations: SortedMap<i32, (Str, Option<Str>)>,
    newest: i32,
}

/// Two of the clients are static members.
fn instance(client: usize) -> Option<String> {
    (client < 2).then(|| format!("instance-{client}"))
}

impl Simulation {
    fn run(&mut self, step: &Step) {
        match *step {
            Step::Join(index) => {
                let member = self.clients[index].member.clone();
                let request = join(GROUP, &member, instance(index).as_deref());
                self.send(index, 9, request);
            }
            Step::Sync(index) => {
                let client = &self.clients[index];
                let all = client.members.iter().map(|id| (&**id, "work")).collect::<Vec<_>>();
                let assignments = if client.is_leader { &all[..] } else { &[] };
                let request = sync(GROUP, &client.member, client.generation, assignments);
                self.send(index, 5, request);
            }
            Step::Heartbeat(index) => {
                let client = &self.clients[index];
                let request = HeartbeatRequest {
                    group_id: GROUP.into(),
                    generation_id: client.generation,
                    member_id: client.member.clone(),
                    group_instance_id: instance(index).map(Str::from),
                    ..Default::default()
                };
                self.send(index, 4, GroupRequest::Heartbeat(request));
            }
            Step::Commit(index) => {
                let client = &self.clients[index];
                let request = commit(GROUP, &client.member, client.generation, &[("t", 0, 5)]);
                self.send(index, 9, request);
            }
            Step::Leave(index) => {
                let member = MemberIdentity {
                    member_id: self.clients[index].member.clone(),
                    group_instance_id: instance(index).map(Str::from),
                    ..Default::default()
                };
                let request = LeaveGroupRequest {
                    group_id: GROUP.into(),
                    members: vec![member],
                    ..Default::default()
                };
                self.send(index, 5, GroupRequest::Leave(request));
            }
            Step::Forget(index) => {
                let pending = std::mem::take(&mut self.clients[index].pending);
                self.clients[index] = Client { pending, ..Default::default() };
            }
            Step::AdvanceMs(ms) => self.world.advance_ms(ms),
            Step::Restart => {
                self.world.restart();
                self.receive();
                let group = self.world.coordinator.machine().groups.classic().latest().get(GROUP);
                self.newest = group.map_or(-1, |group| group.generation);
                let newest = self.newest;
                self.generations.retain(|generation, _| *generation <= newest);
            }
        }
        self.receive();
    }

    fn send(&mut self, index: usize, version: i16, request: GroupRequest) {
        let ticket = self.world.send(version, request);
        self.clients[index].pending.push(ticket);
    }

    fn receive(&mut self) {
        for (ticket, response) in std::mem::take(&mut self.world.responses) {
            let found = self.clients.iter_mut().find(|client| client.pending.contains(&ticket));
            let client = found.expect("every response has a pending request");
            client.pending.retain(|pending| *pending != ticket);
            let GroupReply::Join(response) = response else { continue };
            if response.error_code == ErrorCode::MEMBER_ID_REQUIRED {
                client.member = response.member_id;
            } else if !response.error_code.is_error() {
                assert!(response.generation_id >= self.newest, "generations grow");
                self.newest = response.generation_id;
                let agreed = (response.leader.clone(), response.protocol_name.clone());
                let first = self
                    .generations
                    .entry(response.generation_id)
                    .or_insert_with(|| agreed.clone());
                // A static member may come back under a new id, also as the leader.
                let instance_of = |leader: &Str| leader.get(..10).map(str::to_owned);
                let has_rejoined = agreed.0.starts_with("instance-")
                    && instance_of(&first.0) == instance_of(&agreed.0);
                assert!(first.0 == agreed.0 || has_rejoined, "a generation has one leader");
                assert_eq!(first.1, agreed.1, "a generation has one protocol");
                *first = agreed;
                client.is_leader = response.leader == response.member_id;
                assert!(response.members.is_empty() || client.is_leader, "only a leader assigns");
                client.members = response.members.into_iter().map(|it| it.member_id).collect();
                client.member = response.member_id;
                client.generation = response.generation_id;
            } else if response.error_code == ErrorCode::UNKNOWN_MEMBER_ID
                || response.error_code == ErrorCode::FENCED_INSTANCE_ID
            {
                client.member = Str::new();
            }
        }
    }

    fn check(&self) {
        let groups = self.world.coordinator.machine();
        let Some(group) = groups.groups.classic().latest().get(GROUP) else { return };
        check_group(group);
        let sessions = group.members().values().filter(|it| it.session_timer.is_some()).count();
        let group_timers = [group.join_timer, group.sync_timer].iter().flatten().count();
        let timers = sessions + group.pending.len() + group_timers;
        assert_eq!(groups.groups.classic().timer_count(), timers, "no timer is lost");
        if matches!(group.state, GroupState::Stable | GroupState::Empty) {
            let reloaded = self.world.reloaded();
            let live = durable_state(&self.world.coordinator, GROUP);
            assert_eq!(durable_state(&reloaded, GROUP), live, "replay gives the live state");
        }
    }
}

fn check_group(group: &Group) {
    let members = group.members();
    let joined = members.values().filter(|it| it.awaiting_join.is_some()).count();
    assert_eq!(group.joined(), joined);
    for (id, member) in members {
        if let Some(instance_id) = &member.instance_id {
            assert_eq!(group.static_member(instance_id), Some(id));
        }
        assert!(!group.pending.contains_key(id), "a joined member is not pending");
        assert!(member.session_timer.is_some() || member.is_waiting(), "an idle member can expire");
        if member.awaiting_join.is_some() {
            assert_eq!(group.state, GroupState::PreparingRebalance);
        }
        if member.awaiting_sync.is_some() {
            assert_eq!(group.state, GroupState::CompletingRebalance);
        }
    }
    assert!(group.pending_sync.iter().all(|id| members.contains_key(id)));
    match group.state {
        GroupState::Empty => assert!(members.is_empty()),
        GroupState::PreparingRebalance => assert!(group.join_timer.is_some(), "no join timeout"),
        GroupState::CompletingRebalance => {
            assert!(group.sync_timer.is_some() || group.pending_sync.is_empty());
            assert!(group.protocol_name.is_some());
        }
        GroupState::Stable => assert!(group.protocol_name.is_some()),
    }
    if members.is_empty() {
        assert_eq!(group.leader, None);
    } else {
        let leader = group.leader.as_ref().expect("a leader");
        assert!(members.contains_key(leader), "the leader is a member");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn invariants_hold(steps in prop::collection::vec(step(), 1..80)) {
        let config = GroupConfig {
            group_size_max: 4,
            retention_check_interval_ms: 1_000_000_000,
            ..Default::default()
        };
        let world = World::new(config);
        let clients = (0..CLIENTS).map(|_| Client::default()).collect();
        let mut simulation =
            Simulation { world, clients, generations: SortedMap::new(), newest: -1 };
        for step in &steps {
            simulation.run(step);
            simulation.check();
        }
        simulation.world.restart();
        simulation.receive();
        prop_assert!(simulation.clients.iter().all(|client| client.pending.is_empty()));
    }
}
