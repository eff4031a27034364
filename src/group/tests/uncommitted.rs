//! Groups while the high watermark does not advance.

use super::*;

#[test]
fn reads_follow_the_high_watermark_write_by_write() {
    let mut world = world();
    world.is_replication_paused = true;
    let delete = DeleteGroupsRequest { groups_names: vec!["s".into()], ..Default::default() };
    let writes = [
        (commit("s", "", -1, &[(TOPIC, 0, 1), (TOPIC, 0, 2)]), vec![(0, 2, NONE)]),
        (commit("s", "", -1, &[(TOPIC, 0, 3), (TOPIC, 1, 4)]), vec![(0, 3, NONE), (1, 4, NONE)]),
        (GroupRequest::Delete(delete.clone()), vec![]),
        (commit("s", "", -1, &[(TOPIC, 1, 5)]), vec![(1, 5, NONE)]),
        (GroupRequest::Delete(delete), vec![]),
    ];
    let mut states = vec![(0, vec![])];
    for (request, offsets) in writes {
        world.send(2, request);
        states.push((world.end, offsets));
    }
    for (end, offsets) in states {
        world.coordinator.on_high_watermark(world.now(), Offset(end));
        assert_eq!(fetch(&mut world, 8, "s", None), offsets, "at {end}");
        assert_eq!(fetch(&mut world, 8, "r", None), [], "another group");
        let first = offsets.iter().find(|it| it.0 == 0).copied().unwrap_or((0, -1, NONE));
        assert_eq!(fetch(&mut world, 8, "s", Some(&[(TOPIC, 0)])), [first]);
        let (count, state) = if offsets.is_empty() { (0, "Dead") } else { (1, "Empty") };
        assert_eq!(list(&mut world, &[], &[]).len(), count, "at {end}");
        assert_eq!(describe(&mut world, 5, "s").0, state, "at {end}");
    }
}

#[test]
fn a_commit_times_out_and_may_still_take_effect() {
    let mut world = world();
    world.is_replication_paused = true;
    let ticket = world.send(9, commit("s", "", -1, &[(TOPIC, 0, 7)]));
    world.advance_ms(4_999);
    assert!(world.responses.is_empty());
    world.advance_ms(1);
    assert_eq!(commit_codes(world.response(ticket)), [UNAVAILABLE]);
    assert_eq!(fetch(&mut world, 8, "s", None), []);
    world.commit_all();
    assert_eq!(fetch(&mut world, 8, "s", None), [(0, 7, NONE)]);
    assert!(world.responses.is_empty());
}

#[test]
fn an_uncommitted_assignment_is_hidden_and_its_sync_times_out() {
    let mut world = world();
    let (id, _) = world.join_new_member("g");
    world.advance_ms(6_000);
    world.is_replication_paused = true;
    let ticket = world.send(5, sync("g", &id, 1, &[(&id, "all")]));
    world.join_new_member("uncommitted");
    world.advance_ms(5_000);
    assert_eq!(world.synced(ticket).error_code, UNAVAILABLE);
    assert_eq!(describe(&mut world, 5, "g").0, "CompletingRebalance");
    assert_eq!(list(&mut world, &["CompletingRebalance", "PreparingRebalance"], &[]), ["g"]);
    world.commit_all();
    assert_eq!(describe(&mut world, 5, "g").0, "Stable");
}

#[test]
fn a_full_writer_queues_writes_but_serves_reads_and_renews_sessions() {
    let write = WriteConfig { uncommitted_bytes_max: 1, ..WriteConfig::default() };
    let mut world = World::new(GroupConfig { write, ..GroupConfig::default() });
    let id = world.stable_group("g");
    let end = world.end;
    world.is_replication_paused = true;
    for offset in 0..5 {
        let committing = world.send(9, commit("g", &id, 1, &[(TOPIC, 0, offset)]));
        let (group_id, member_id) = ("g".into(), id.clone());
        let request =
            HeartbeatRequest { group_id, member_id, generation_id: 1, ..Default::default() };
        let beating = world.send(4, GroupRequest::Heartbeat(request));
        assert_eq!(fetch(&mut world, 8, "g", None), []);
        world.advance_ms(5_000);
        assert_eq!(commit_codes(world.response(committing)), [UNAVAILABLE]);
        assert_eq!(world.response(beating), GroupReply::Heartbeat(message::heartbeat(UNAVAILABLE)));
    }
    assert_eq!(world.end, end + 1);
    world.commit_all();
    assert_eq!(heartbeat(&mut world, &id, 1), NONE);
}

#[test]
fn offsets_loaded_from_above_the_high_watermark_are_served_once_it_passes_them() {
    let mut world = world();
    for (group, offset) in [("old", 1), ("recent", 2), ("recent", 3)] {
        world.round_trip(9, commit(group, "", -1, &[(TOPIC, 0, offset)]));
    }
    world.coordinator = loading(&world.config, &world.image, 2);
    world.coordinator.on_high_watermark(world.now(), Offset(2));
    world.coordinator.load(world.log.clone().into()).expect("its own log");
    world.coordinator.finish_loading(world.now());
    assert_eq!(fetch(&mut world, 8, "old", None), [(0, 1, NONE)]);
    let loading = (0, -1, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(fetch(&mut world, 1, "recent", Some(&[(TOPIC, 0)])), [loading]);
    world.commit_all();
    assert_eq!(fetch(&mut world, 8, "recent", None), [(0, 3, NONE)]);
}
