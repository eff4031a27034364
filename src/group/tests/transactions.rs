//! Offsets committed in transactions.

use coordinator::Marker;

use super::*;

const UNSTABLE: (i32, i64, ErrorCode) = (0, -1, ErrorCode::UNSTABLE_OFFSET_COMMIT);
const ABSENT: (i32, i64, ErrorCode) = (0, -1, NONE);

pub(super) fn in_transaction(
    producer: i64,
    request: protocol::OffsetCommitRequest,
) -> GroupRequest {
    let transaction = OffsetTransaction {
        transactional_id: "id".into(),
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        verification: Ok(None),
    };
    GroupRequest::TxnCommit(request.into(), Box::new(transaction))
}

fn send_offset(world: &mut World, producer: i64, offset: i64) -> u64 {
    world.send(5, in_transaction(producer, commit_request("g", "", -1, &[(TOPIC, 0, offset)])))
}

pub(super) fn end(world: &mut World, producer: i64, is_commit: bool) {
    let kind = if is_commit { ControlType::Commit } else { ControlType::Abort };
    world.log.extend(marker(world.end, producer, kind));
    let marker = Marker { offset: Offset(world.end), producer_id: ProducerId(producer), is_commit };
    world.coordinator.on_marker(world.now(), marker);
    world.end += 1;
    if !world.is_replication_paused {
        world.commit_all();
    }
}

fn read(world: &mut World) -> (i32, i64, ErrorCode) {
    fetch(world, 8, "g", Some(&[(TOPIC, 0)]))[0]
}

#[test]
fn an_offset_is_unstable_until_its_marker_is_committed() {
    for (is_commit, expected) in [(true, 2), (false, 1)] {
        let mut world = world();
        world.round_trip(9, commit("g", "", -1, &[(TOPIC, 0, 1)]));
        send_offset(&mut world, 7, 2);
        assert_eq!(read(&mut world), UNSTABLE);
        world.is_replication_paused = true;
        end(&mut world, 7, is_commit);
        assert_eq!(read(&mut world), UNSTABLE);
        world.commit_all();
        assert_eq!(read(&mut world), (0, expected, NONE));
    }
}

#[test]
fn a_marker_loaded_from_above_the_high_watermark_delays_reads() {
    let mut world = world();
    send_offset(&mut world, 7, 2);
    end(&mut world, 7, true);
    world.coordinator = loading(&world.config, &world.image, 2);
    world.coordinator.on_high_watermark(world.now(), Offset(1));
    world.coordinator.load(world.log.clone().into()).unwrap();
    world.coordinator.finish_loading(world.now());
    let fetched = fetch(&mut world, 1, "g", Some(&[(TOPIC, 0)]));
    assert_eq!(fetched, [(0, -1, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)]);
    world.commit_all();
    assert_eq!(read(&mut world), (0, 2, NONE));
}

#[test]
fn stale_members_are_fenced() {
    let mut world = world();
    let ticket = world.send(9, join("g", "", Some("instance")));
    world.advance_ms(6_000);
    let member = world.joined(ticket).member_id;
    let cases = [
        // The group still awaits its assignment, which fails only a plain commit.
        (3, "g", &*member, Some("instance"), 1, NONE),
        (2, "g", "", None, -1, NONE),
        (3, "g", &*member, None, 0, ErrorCode::ILLEGAL_GENERATION),
        (3, "g", "zombie", None, 1, ErrorCode::UNKNOWN_MEMBER_ID),
        (3, "g", "zombie", Some("instance"), 1, ErrorCode::FENCED_INSTANCE_ID),
        (5, "missing", "m", None, 1, ErrorCode::ILLEGAL_GENERATION),
        (6, "missing", "m", None, 1, ErrorCode::GROUP_ID_NOT_FOUND),
        (5, "", "", None, -1, ErrorCode::INVALID_GROUP_ID),
    ];
    for (version, group, member, instance, generation, expected) in cases {
        let mut request = commit_request(group, member, generation, &[(TOPIC, 0, 5)]);
        request.group_instance_id = instance.map(Str::from);
        let before = world.end;
        assert_eq!(commit_codes(world.round_trip(version, in_transaction(7, request))), [expected]);
        assert_eq!(world.end - before, i64::from(expected == NONE));
    }
}

#[test]
fn a_pending_offset_does_not_expire() {
    let mut world = World::new(GroupConfig { offsets_retention_ms: 1, ..Default::default() });
    send_offset(&mut world, 7, 2);
    world.advance_ms(700_000);
    assert_eq!(list(&mut world, &[], &[]), ["g"]);
    end(&mut world, 7, true);
    assert_eq!(read(&mut world), (0, 2, NONE));
    world.advance_ms(700_000);
    assert_eq!(list(&mut world, &[], &[]), [""; 0]);
}

#[test]
fn a_deleted_pending_offset_does_not_return_with_the_marker() {
    let deletions: [fn(&mut World); 3] = [
        World::delete_topic,
        |world| assert_eq!(delete(world, "g"), NONE),
        |world| assert_eq!(delete_offsets(world, "g", TOPIC).1, [NONE]),
    ];
    for deletion in deletions {
        let mut world = world();
        send_offset(&mut world, 7, 2);
        deletion(&mut world);
        end(&mut world, 7, true);
        assert_eq!(read(&mut world), ABSENT);
        world.restart();
        assert_eq!(read(&mut world), ABSENT);
    }
}

#[test]
fn a_fenced_producer_does_not_fail_later_heartbeats() {
    let success = GroupReply::Heartbeat(message::heartbeat(NONE));
    let fenced = coordinator::CoordinatorError::AppendFailed(ErrorCode::INVALID_PRODUCER_EPOCH.0);
    assert_eq!(success.clone().into_error(fenced), success);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// The model is what compaction keeps: the last record that was not aborted.
    #[test]
    fn the_last_committed_record_wins_live_and_after_a_reload(
        steps in prop::collection::vec((0..8, 0_i64..3, prop::bool::weighted(0.2)), 1..30),
    ) {
        let mut world = world();
        // The offsets in log order, each with its producer while the transaction is open.
        let mut model: Vec<(i64, Option<i64>)> = Vec::new();
        for (offset, (step, producer, fails)) in (0..).zip(steps) {
            world.append_error = fails.then_some(ErrorCode::KAFKA_STORAGE_ERROR);
            match step {
                0 | 1 => {
                    send_offset(&mut world, producer, offset);
                    model.extend((!fails).then_some((offset, Some(producer))));
                }
                2 => {
                    world.round_trip(9, commit("g", "", -1, &[(TOPIC, 0, offset)]));
                    model.extend((!fails).then_some((offset, None)));
                }
                3 => {
                    delete(&mut world, "g");
                    model.retain(|_| fails);
                }
                4..=6 => {
                    let is_commit = step < 6;
                    end(&mut world, producer, is_commit);
                    model.retain_mut(|(_, open)| {
                        open.take_if(|id| *id == producer).is_none() || is_commit
                    });
                }
                _ => world.restart(),
            }
            let is_open = model.iter().any(|(_, producer)| producer.is_some());
            let stable = model.last().map_or(ABSENT, |(offset, _)| (0, *offset, NONE));
            prop_assert_eq!(read(&mut world), if is_open { UNSTABLE } else { stable });
        }
    }
}
