//! Members of classic and consumer groups join, commit offsets and leave, again and again.

use base::Random;
use client::GroupMember;
use protocol::consumer_group_heartbeat_request::TopicPartitions;
use protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, ErrorCode, Str,
};

use super::clients::{Crowd, Observer, Stopped};
use super::{draw, in_parallel, pause};

const REBALANCE_TIMEOUT_MS: i32 = 600_000;
const HEARTBEAT_INTERVAL_MS_MAX: u64 = 200;

/// Each group is deleted after its last member has left.
pub(super) fn run(observer: &Observer, random: &mut Random) -> Result<(), Stopped> {
    let topic = observer.name("groups");
    observer.setup.create_topic(&topic, draw(random, 4..=12), &[]);
    in_parallel(draw(random, 4..=8), random, |number, random| {
        let group: Str = observer.name(&format!("group-{number}")).into();
        in_parallel(draw(random, 3..=8), random, |member, random| {
            let client = &mut observer.connect(1)?;
            (0..draw(random, 2..=4)).try_for_each(|visit| {
                pause(random, 600);
                if number % 2 == 0 {
                    let member = GroupMember::new(group.clone());
                    visit_classic_group(observer, client, random, member, &topic)
                } else {
                    let id = format!("member-{member}-{visit}").into();
                    let member = GroupMember::with_id(group.clone(), id);
                    visit_consumer_group(client, random, &member, &topic)
                }
            })
        })?;
        let request = DeleteGroupsRequest { groups_names: vec![group], ..Default::default() };
        observer.connect(1)?.insist(2, &request).map(drop)
    })?;
    observer.connect(1)?.delete_topic(&topic)
}

fn visit_classic_group(
    observer: &Observer,
    client: &mut Crowd<'_>,
    random: &mut Random,
    mut member: GroupMember,
    topic: &str,
) -> Result<(), Stopped> {
    let mut generation = join(observer, client, &mut member, topic)?;
    for offset in 0..draw(random, 2..=5) {
        pause(random, HEARTBEAT_INTERVAL_MS_MAX);
        let offsets = [(topic.into(), vec![(0, offset.into())])];
        client.call(9, &member.commit_request(generation, offsets))?;
        if member.prepare_rejoin(client.call(4, &member.heartbeat_request(generation))?.error_code)
        {
            generation = join(observer, client, &mut member, topic)?;
        }
    }
    client.insist(2, &member.leave_request()).map(drop)
}

/// Joins until a rebalance completes, and returns the generation. The assignments are empty.
fn join(
    observer: &Observer,
    client: &mut Crowd<'_>,
    member: &mut GroupMember,
    topic: &str,
) -> Result<i32, Stopped> {
    observer.until("a rebalance", || {
        let request = member.join_request("range", vec![topic.into()], REBALANCE_TIMEOUT_MS);
        let mut request = request.expect("a subscription");
        // A busy machine must not end the session.
        request.session_timeout_ms = REBALANCE_TIMEOUT_MS;
        let joined = client.call(7, &request)?;
        if matches!(joined.error_code, ErrorCode::NONE | ErrorCode::MEMBER_ID_REQUIRED) {
            member.id = joined.member_id;
        }
        let mut code = joined.error_code;
        if code == ErrorCode::NONE {
            let members = joined.members.into_iter();
            let assignments =
                members.map(|it| (it.member_id, ConsumerProtocolAssignment::default()));
            let assignments = Vec::from_iter(assignments);
            let request =
                member.sync_request(joined.generation_id, joined.protocol_name, &assignments);
            code = client.call(5, &request.expect("assignments"))?.error_code;
        }
        member.prepare_rejoin(code);
        Ok((code == ErrorCode::NONE).then_some(joined.generation_id))
    })
}

/// The member acknowledges each assignment in its next heartbeat.
fn visit_consumer_group(
    client: &mut Crowd<'_>,
    random: &mut Random,
    member: &GroupMember,
    topic: &str,
) -> Result<(), Stopped> {
    let mut request = ConsumerGroupHeartbeatRequest {
        group_id: member.group.clone(),
        member_id: member.id.clone(),
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    for offset in 0..draw(random, 3..=6) {
        let response = client.insist(1, &request)?;
        request.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let owned = assignment.topic_partitions.into_iter().map(|it| TopicPartitions {
                topic_id: it.topic_id,
                partitions: it.partitions,
                ..Default::default()
            });
            request.topic_partitions = Some(owned.collect());
        }
        let offsets = [(topic.into(), vec![(0, offset.into())])];
        client.call(9, &member.commit_request(request.member_epoch, offsets))?;
        pause(random, HEARTBEAT_INTERVAL_MS_MAX);
    }
    request.member_epoch = -1;
    client.insist(1, &request).map(drop)
}
