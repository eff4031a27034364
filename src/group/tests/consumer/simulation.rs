//! Clients of both protocols under lost responses, rollbacks, failovers and compaction. No
//! partition ever has two owners, and the group converges once the faults end.

use base::Random;
use protocol::consumer_protocol_assignment::TopicPartition;
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{ConsumerProtocolAssignment, JoinGroupResponse, Message, Reader, SyncGroupRequest};

use super::*;

const SEEDS: u64 = 100;
const SESSION_MS: i32 = 10_000;
/// Longer than a run, so that a member loses its partitions only with its session.
const REBALANCE_MS: i32 = 3_600_000;

/// A consumer. A classic one revokes everything before it rejoins.
#[derive(Debug, Default)]
struct Client {
    is_classic: bool,
    uses_regex: bool,
    instance: Option<Str>,
    id: Str,
    epoch: i32,
    owned: Vec<i32>,
    /// The last assignment received. The client applies it at some later step.
    assigned: Vec<i32>,
    /// What it reported last, if the coordinator has confirmed that.
    reported: Option<Vec<i32>>,
    /// Until then the coordinator cannot have expired it.
    lease_ms: i64,
    /// The ticket and send time of its request.
    in_flight: Option<(u64, i64)>,
    joined: Option<JoinGroupResponse>,
    is_synced: bool,
}

impl Client {
    fn new(slot: usize, random: &mut Random) -> Self {
        let is_classic = random.chance(45);
        Self {
            is_classic,
            uses_regex: random.chance(30),
            instance: (slot < 2).then(|| format!("instance-{slot}").into()),
            id: if is_classic { Str::new() } else { random.next_u64().to_string().into() },
            ..Self::default()
        }
    }

    fn step(&mut self, world: &mut World, random: &mut Random, loss_percent: u64) {
        let Some((ticket, sent_ms)) = self.in_flight else {
            if random.chance(60) {
                self.owned.clone_from(&self.assigned);
            }
            let ticket = match self.is_classic {
                true => world.send(5, self.classic_request(partition_count(world))),
                false => world.send(1, self.heartbeat()),
            };
            self.in_flight = Some((ticket, world.now_ms));
            return;
        };
        let Some(reply) = world.responses.remove(&ticket) else { return };
        self.in_flight = None;
        let lease_ms = sent_ms + i64::from(SESSION_MS);
        let is_lost = random.chance(loss_percent);
        match if is_lost { ErrorCode::NOT_COORDINATOR } else { self.receive(reply, lease_ms) } {
            ErrorCode::NONE | ErrorCode::MEMBER_ID_REQUIRED => {}
            ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE => {
                self.reported = None
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID if self.is_classic => {
                self.id = Str::new();
                self.rejoin();
            }
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNRELEASED_INSTANCE_ID
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::REBALANCE_IN_PROGRESS => self.rejoin(),
            other => panic!("{other:?} for {self:?}"),
        }
    }

    fn rejoin(&mut self) {
        (self.epoch, self.owned, self.assigned, self.reported, self.joined, self.is_synced) =
            Default::default();
    }

    /// Leaves out the fields that the coordinator already has.
    fn heartbeat(&mut self) -> GroupRequest {
        let mut request = request(&self.id, self.epoch, &self.owned);
        (request.instance_id, request.rebalance_timeout_ms) = (self.instance.clone(), REBALANCE_MS);
        if let Some(reported) = self.reported.replace(self.owned.clone()) {
            request.subscribed_topic_names = None;
            request.topic_partitions.take_if(|_| reported == self.owned);
        } else if self.uses_regex {
            request.subscribed_topic_names = Some(Vec::new());
            request.subscribed_topic_regex = Some("t.*".into());
        }
        wrap(request)
    }

    fn classic_request(&self, partitions: i32) -> GroupRequest {
        let (group_id, member_id, generation_id) = ("g".into(), self.id.clone(), self.epoch);
        if self.is_synced {
            return GroupRequest::Heartbeat(HeartbeatRequest {
                group_id,
                member_id,
                generation_id,
                ..Default::default()
            });
        }
        let Some(JoinGroupResponse { members, .. }) = &self.joined else {
            let mut request = join_request("g", &self.id, self.instance.as_deref());
            (request.session_timeout_ms, request.rebalance_timeout_ms) = (SESSION_MS, REBALANCE_MS);
            return GroupRequest::Join(request);
        };
        let assignments = (0..).zip(members).map(|(first, member)| {
            let partitions = (first..partitions).step_by(members.len()).collect();
            let topic = TopicPartition { topic: TOPIC.into(), partitions, ..Default::default() };
            let payload = ConsumerProtocolAssignment {
                assigned_partitions: vec![topic],
                ..Default::default()
            };
            SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: payload.to_bytes_after(&[0, 0], 0).unwrap(),
                ..Default::default()
            }
        });
        GroupRequest::Sync(SyncGroupRequest {
            group_id,
            member_id,
            generation_id,
            assignments: assignments.collect(),
            ..Default::default()
        })
    }

    fn receive(&mut self, reply: GroupReply, lease_ms: i64) -> ErrorCode {
        match reply {
            GroupReply::ConsumerHeartbeat(it) if it.error_code.is_error() => return it.error_code,
            GroupReply::Heartbeat(it) if it.error_code.is_error() => return it.error_code,
            GroupReply::Sync(it) if it.error_code.is_error() => return it.error_code,
            GroupReply::Join(it) if it.error_code == ErrorCode::MEMBER_ID_REQUIRED => {
                self.id = it.member_id
            }
            GroupReply::Join(it) if it.error_code.is_error() => return it.error_code,
            GroupReply::ConsumerHeartbeat(it) => {
                (self.epoch, self.lease_ms) = (it.member_epoch, lease_ms);
                self.assigned = assigned(&it).unwrap_or(self.assigned.clone());
                // New partitions are taken at once. Only the revocation is slow.
                self.owned.retain(|it| !self.assigned.contains(it));
                self.owned.extend(&self.assigned);
            }
            GroupReply::Heartbeat(_) => self.lease_ms = lease_ms,
            GroupReply::Join(it) => {
                (self.id, self.epoch, self.joined) =
                    (it.member_id.clone(), it.generation_id, Some(it))
            }
            GroupReply::Sync(it) => {
                let mut reader = Reader::new(it.assignment.slice(2..));
                let payload = ConsumerProtocolAssignment::decode(&mut reader, 0).unwrap();
                let topics = payload.assigned_partitions.into_iter();
                self.assigned = topics.flat_map(|topic| topic.partitions).collect();
                self.is_synced = true;
            }
            other => panic!("{other:?}"),
        }
        ErrorCode::NONE
    }

    fn leave(mut self, world: &mut World) {
        if self.is_classic {
            let request = LeaveGroupRequest {
                group_id: "g".into(),
                member_id: self.id,
                ..Default::default()
            };
            world.send(0, GroupRequest::Leave(request));
        } else {
            self.epoch = if self.instance.is_some() { -2 } else { -1 };
            world.send(1, self.heartbeat());
        }
    }
}

fn partition_count(world: &World) -> i32 {
    world.image.topic(TOPIC_ID).unwrap().partitions.len() as i32
}

/// Keeps the last record of each key, and checks that the group is the same afterwards.
fn compact_and_reload(world: &mut World, keeps_tombstones: bool, seed: u64) {
    world.commit_all();
    let before = described(world);
    let mut kept: Vec<KeyValue> = Vec::new();
    for (_, version, record) in world.records() {
        let (key, value) = record.encode(version.unwrap_or(0)).unwrap();
        kept.retain(|it| it.key != key);
        kept.extend((keeps_tombstones || value.is_some()).then_some(KeyValue { key, value }));
    }
    if !kept.is_empty() {
        (world.log, world.end) = (batch(0, None, &kept).to_vec(), kept.len() as i64);
    }
    world.restart();
    assert_eq!(described(world), before, "seed {seed}");
}

/// The sorted partitions that clients may be consuming.
fn owned(world: &World, clients: &[Client], seed: u64) -> Vec<i32> {
    let alive = clients.iter().filter(|it| it.lease_ms > world.now_ms);
    let mut owned: Vec<i32> = alive.flat_map(|it| it.owned.clone()).collect();
    owned.sort_unstable();
    assert!(owned.is_sorted_by(|left, right| left < right), "seed {seed}: {clients:?}");
    owned
}

fn run(seed: u64) {
    let random = &mut Random::new(seed);
    let world = &mut configured(|config| {
        config.initial_rebalance_delay_ms = 100;
        config.consumer.membership.session_timeout.default_ms = SESSION_MS;
        config.consumer.membership.assignment_interval.default_ms =
            if random.chance(50) { 500 } else { 0 };
        config.consumer.allows_downgrade = random.chance(80);
        config.consumer.assignors.rotate_left(random.below(2) as usize);
    });
    add_partitions(world, TOPIC_ID, 2..7);
    let size = 2 + random.below(4);
    let mut clients: Vec<_> = (0..size as usize).map(|slot| Client::new(slot, random)).collect();
    let mut committed = (0, 0);
    for _ in 0..1_000 {
        if !world.is_replication_paused {
            committed = (world.log.len(), world.end);
        }
        world.append_error = STORAGE_ERROR.filter(|_| random.chance(8));
        let slot = random.below(size) as usize;
        match random.below(300) {
            0..6 => std::mem::replace(&mut clients[slot], Client::new(slot, random)).leave(world),
            6 => clients[slot] = Client::new(slot, random),
            7..12 => world.is_replication_paused = true,
            12..30 => world.commit_all(),
            30..33 => {
                world.log.truncate(committed.0);
                (world.end, world.is_replication_paused) = (committed.1, false);
                world.restart();
            }
            33 => compact_and_reload(world, random.chance(50), seed),
            // In a classic group, the leader would have to notice new partitions.
            34 if !world.config.consumer.allows_downgrade && described(world).group_epoch > 0 => {
                let count = partition_count(world);
                add_partitions(world, TOPIC_ID, count..count + 1);
            }
            35 => world.advance_ms(9_000),
            36..80 => world.advance_ms(random.below(600) as i64),
            _ => clients[slot].step(world, random, 10),
        }
        owned(world, &clients, seed);
    }
    world.append_error = None;
    world.commit_all();
    for _ in 0..120 {
        for slot in 0..clients.len() {
            clients[slot].step(world, random, 0);
            owned(world, &clients, seed);
        }
        world.advance_ms(500);
    }
    let all = Vec::from_iter(0..partition_count(world));
    assert_eq!(owned(world, &clients, seed), all, "seed {seed}: {clients:?}");
    let share = all.len() / clients.len();
    assert!(clients.iter().all(|it| it.owned.len() >= share), "seed {seed}: {clients:?}");
    assert_eq!(list(world, &["Stable"], &[]), ["g"], "seed {seed}");
}

#[test]
fn no_partition_has_two_owners_and_groups_converge() {
    (0..SEEDS).for_each(run);
}
