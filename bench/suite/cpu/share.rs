//! Share consumers that send what the Java client sends in its implicit acknowledgement mode.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use admin_client::{ClientAdmin, SessionAdmin, Topic};
use base::TopicId;
use bytes::Bytes;
use client::frame::read_response;
use client::{Client, succeeded};
use protocol::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::{ShareFetchRequest, ShareGroupHeartbeatRequest, Str};

use crate::cluster::retry;
use crate::frames::request_frame;
use crate::load::{Load, Plan, RequestSource, Transfer};
use crate::suite::members::{LEAVE_EPOCH, member_id};
use crate::suite::testbed::Testbed;

const JOIN_TIME: Duration = Duration::from_secs(2);
const FETCH_VERSION: i16 = 2;
/// The default `max.poll.records`.
pub(super) const FETCH_RECORDS: i32 = 500;
const ACCEPT: i8 = 1;

/// The members of share groups, with open sessions.
pub(super) struct Consumers {
    pub(super) load: Load<Fetchers>,
    groups: Vec<Group>,
}

impl Consumers {
    /// Each group has `size` members, and starts at the earliest offsets.
    pub(super) fn join(
        testbed: &mut Testbed,
        topic: &Topic,
        names: &[Str],
        size: usize,
    ) -> Result<Self, String> {
        let groups = names.iter().map(|name| Group::new(testbed, name.clone(), size));
        let mut groups = groups.collect::<Result<Vec<_>, _>>()?;
        retry(|| {
            let results: Vec<_> = groups.iter_mut().map(|it| it.heartbeat(topic)).collect();
            results.into_iter().collect::<Result<(), _>>()
        })?;
        let mut load = connect(testbed, topic, &groups)?;
        let plan = load.closed_loop(JOIN_TIME);
        // This opens the sessions and loads the share partitions.
        load.run(Plan { requests_max: plan.connections as u64, ..plan })?;
        Ok(Self { load, groups })
    }

    pub(super) fn leave(self) -> Result<(), String> {
        self.groups.into_iter().try_for_each(Group::leave)
    }
}

struct Member {
    id: Str,
    epoch: i32,
    partitions: Vec<i32>,
}

struct Group {
    id: Str,
    coordinator: Client,
    members: Vec<Member>,
}

impl Group {
    fn new(testbed: &Testbed, id: Str, size: usize) -> Result<Self, String> {
        let mut coordinator = Client::connect(testbed.coordinator(&id)?)?;
        coordinator.set_group_config(&id, "share.auto.offset.reset", "earliest")?;
        let member = |index| Member { id: member_id(&id, index), epoch: 0, partitions: Vec::new() };
        Ok(Self { members: (0..size).map(member).collect(), id, coordinator })
    }

    /// Sends a heartbeat for each member. Fails until the group has converged.
    fn heartbeat(&mut self, topic: &Topic) -> Result<(), String> {
        for member in &mut self.members {
            let topics = (member.epoch == 0).then(|| vec![topic.name.as_str().into()]);
            let response = self.coordinator.call(&ShareGroupHeartbeatRequest {
                group_id: self.id.clone(),
                member_id: member.id.clone(),
                member_epoch: member.epoch,
                subscribed_topic_names: topics,
                ..Default::default()
            })?;
            succeeded("ShareGroupHeartbeat", response.error_code)?;
            member.epoch = response.member_epoch;
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter();
                member.partitions = topics.flat_map(|it| it.partitions).collect();
            }
        }
        let assigned: BTreeSet<_> = self.members.iter().flat_map(|it| &it.partitions).collect();
        let is_settled =
            |it: &Member| it.epoch == self.members[0].epoch && !it.partitions.is_empty();
        match assigned.len() == topic.partitions as usize && self.members.iter().all(is_settled) {
            true => Ok(()),
            false => Err(format!("the share group {} has not converged", self.id)),
        }
    }

    fn leave(mut self) -> Result<(), String> {
        self.members.into_iter().try_for_each(|member| {
            let response = self.coordinator.call(&ShareGroupHeartbeatRequest {
                group_id: self.id.clone(),
                member_id: member.id,
                member_epoch: LEAVE_EPOCH,
                ..Default::default()
            })?;
            Ok(succeeded("ShareGroupHeartbeat", response.error_code)?)
        })
    }
}

/// Connects every member to the leaders of its partitions.
fn connect(
    testbed: &mut Testbed,
    topic: &Topic,
    groups: &[Group],
) -> Result<Load<Fetchers>, String> {
    let layout = testbed.cluster.layout(&topic.name)?;
    let (mut addresses, mut sessions) = (Vec::<SocketAddr>::new(), Vec::new());
    for (group, member) in groups.iter().flat_map(|it| it.members.iter().map(move |own| (it, own)))
    {
        for node in &testbed.nodes {
            let led = layout.led_by(node.id).filter(|it| member.partitions.contains(it));
            let partitions: Vec<_> = led.map(|index| fetch_partition(index, Vec::new())).collect();
            if !partitions.is_empty() {
                addresses.push(node.address);
                let (group, member) = (group.id.clone(), member.id.clone());
                sessions.push(ShareSession { group, member, epoch: 0, partitions, accepting: 0 });
            }
        }
    }
    Load::connect_each(&addresses, Fetchers { topic_id: topic.id, sessions })
}

fn fetch_partition(
    partition_index: i32,
    acknowledgement_batches: Vec<AcknowledgementBatch>,
) -> FetchPartition {
    FetchPartition { partition_index, acknowledgement_batches, ..Default::default() }
}

struct ShareSession {
    group: Str,
    member: Str,
    epoch: i32,
    /// For the next request: at first the partitions to add, then the acknowledgements.
    partitions: Vec<FetchPartition>,
    /// The records in these acknowledgements.
    accepting: u64,
}

/// One share session on each connection.
pub(super) struct Fetchers {
    topic_id: TopicId,
    sessions: Vec<ShareSession>,
}

impl RequestSource for Fetchers {
    fn next_request(&mut self, connection: usize) -> Result<Bytes, String> {
        let session = &mut self.sessions[connection];
        let partitions = std::mem::take(&mut session.partitions);
        let topic = FetchTopic { topic_id: self.topic_id, partitions, ..Default::default() };
        let request = ShareFetchRequest {
            group_id: Some(session.group.clone()),
            member_id: Some(session.member.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_records: FETCH_RECORDS,
            batch_size: FETCH_RECORDS,
            topics: if topic.partitions.is_empty() { Vec::new() } else { vec![topic] },
            ..Default::default()
        };
        session.epoch += 1;
        request_frame(0, FETCH_VERSION, &request)
    }

    fn on_response(&mut self, connection: usize, frame: Bytes) -> Result<Transfer, String> {
        let (session, bytes) = (&mut self.sessions[connection], frame.len() as u64);
        let response = read_response::<ShareFetchRequest>(frame, FETCH_VERSION)?.1;
        succeeded("ShareFetch", response.error_code)?;
        let records = std::mem::take(&mut session.accepting);
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            succeeded("an acknowledgement", data.acknowledge_error_code)?;
            if !data.error_code.is_retriable() {
                succeeded("ShareFetch", data.error_code)?;
            }
            let mut batches = Vec::new();
            for acquired in &data.acquired_records {
                if acquired.delivery_count != 1 {
                    return Err(format!("offset {} was redelivered", acquired.first_offset));
                }
                session.accepting += (acquired.last_offset - acquired.first_offset + 1) as u64;
                batches.push(AcknowledgementBatch {
                    first_offset: acquired.first_offset,
                    last_offset: acquired.last_offset,
                    acknowledge_types: vec![ACCEPT],
                    ..Default::default()
                });
            }
            if !batches.is_empty() {
                session.partitions.push(fetch_partition(data.partition_index, batches));
            }
        }
        Ok(Transfer { bytes, records })
    }

    fn fire_and_forget(&self) -> Option<Transfer> {
        None
    }

    fn receive_buffer_bytes(&self) -> usize {
        256 << 10
    }
}
