//! Share partitions on real replicas.

use base::{Offset, Random};
use broker_replicas::logs::testing::{
    TestShard, append_request, batch, config, key, new_log, requester, state,
};
use broker_replicas::replicas::ReplicaManager;
use broker_replicas::replicas::testing::TieredShard;
use shard_messages::Request;
use share_state::{State, StateBatch};

use super::*;

const ARCHIVING: i8 = 3;

fn settle(shard: &mut TestShard, replicas: &mut ReplicaManager) {
    replicas.end_of_turn(&mut shard.cx());
    while let Some(completions) = Some(shard.perform_io()).filter(|it| !it.is_empty()) {
        for (step, outcome) in completions {
            replicas.on_file(&mut shard.cx(), step, outcome);
        }
    }
}

#[test]
fn a_restored_dead_letter_waits_for_a_current_high_watermark() {
    let (shard, mut shares) = (&mut TestShard::new(), SharePartitions::default());
    let replicas = &mut ReplicaManager::new(shard.cx().setup, &Random::new(1));
    replicas.add_partition(&mut shard.cx(), new_log(0, config(&[])), &state(&[1, 2], 1, 0));
    settle(shard, replicas);
    let append = Request::Append(append_request(0, batch(b"value")));
    replicas.handle_request(&mut shard.cx(), requester(1), append);
    settle(shard, replicas);
    for (leader, epoch) in [(2, 1), (1, 2)] {
        replicas.update_partition(&mut shard.cx(), key(0), &state(&[1, 2], leader, epoch));
    }

    let group = Arc::from("g");
    let settings = &mut shares.group(&shard.cx(), &group).settings;
    settings.limits.has_dead_letter_topic = true;
    let id = shares.add(&shard.cx(), &mut replicas.share_logs(), &group, key(0)).unwrap();
    let (first_offset, last_offset) = (Offset(0), Offset(0));
    let batches = vec![StateBatch {
        first_offset,
        last_offset,
        delivery_state: ARCHIVING,
        delivery_count: 1,
    }];
    let stored = State { start_offset: Offset(0), batches, ..State::default() };
    shares.on_response(&mut shard.cx(), id.to_bits(), Ok(stored));

    let persister = &mut Persister::new(shard.cx().setup);
    let writer = &mut DeadLetterWriter::new(io_api::Tuning::DEFAULT);
    for (in_sync, submitted) in [(&[1, 2][..], 0), (&[1], 1)] {
        replicas.update_partition(&mut shard.cx(), key(0), &state(in_sync, 1, 2));
        settle(shard, replicas);
        shares.end_of_turn(&mut shard.cx(), &mut replicas.share_logs(), persister, writer);
        assert_eq!(writer.pending(), submitted);
    }
}

#[test]
fn a_report_counts_the_idle_partitions_beyond_its_limit() {
    for (count, omitted) in [(LISTED_MAX - 1, 0), (LISTED_MAX, 0), (LISTED_MAX + 3, 3)] {
        let (shard, mut shares) = (&mut TestShard::new(), SharePartitions::default());
        let replicas = &mut ReplicaManager::new(shard.cx().setup, &Random::new(1));
        replicas.add_partition(&mut shard.cx(), new_log(0, config(&[])), &state(&[1], 1, 0));
        settle(shard, replicas);
        for index in 1..=count {
            let group = Arc::from(index.to_string());
            shares.group(&shard.cx(), &group);
            let id = shares.add(&shard.cx(), &mut replicas.share_logs(), &group, key(0)).unwrap();
            shares.entries.get_mut(id).unwrap().expired_locks = u64::from(index == count);
        }

        let (mut report, mut from) = (DataReport::default(), 0);
        while let Some(next) = shares.list(from, Tuning::DEFAULT, &mut report) {
            from = next;
        }
        assert_eq!(report.led_share_partitions.len(), count - omitted);
        assert_eq!(report.led_share_partitions_omitted, omitted as u64);
        assert_eq!(report.led_share_partitions[0].expired_locks, 1);
    }
}

#[test]
fn a_fetch_loads_a_limited_number_of_partitions_per_visit() {
    let (shard, mut shares) = (&mut TestShard::new(), SharePartitions::default());
    let replicas = &mut ReplicaManager::new(shard.cx().setup, &Random::new(1));
    let (indexes, config) = (0..=ADDITIONS_PER_VISIT.default_count() as i32, config(&[]));
    for index in indexes.clone() {
        replicas.add_partition(&mut shard.cx(), new_log(index, config.clone()), &state(&[1], 1, 0));
    }
    while replicas.logs().is_any_loading() {
        settle(shard, replicas);
    }
    let member = ShareMember { group: "g".into(), id: "m".into() };
    let demand = ShareDemand { partitions: indexes.map(key).collect(), bytes_min: 1 };
    let budget = AcquisitionBudget {
        records: 1,
        bytes: 1,
        batch_size: 1,
        is_record_limit: false,
        has_records: false,
    };
    for (loaded, watches) in
        [(ADDITIONS_PER_VISIT.default_count(), 0), (ADDITIONS_PER_VISIT.default_count() + 1, 1)]
    {
        shares.acquire(&mut shard.cx(), &mut replicas.share_logs(), &member, &demand, budget);
        shares.watch(&mut shard.cx(), requester(1), &member, &demand);
        assert_eq!((shares.entries.len(), shares.watches.len()), (loaded, watches));
    }
}

#[test]
fn a_group_starts_in_remote_storage_and_skips_what_either_tier_has_aborted() {
    use config::OffsetReset::{ByDuration, Earliest};
    for (offset_reset, read_committed, expected) in [
        (Earliest, false, &[0, 1, 2, 4, 5, 8][..]),
        (Earliest, true, &[0, 4, 5, 8]),
        (ByDuration { ms: 4000 }, true, &[5, 8]),
    ] {
        let (mut test, mut shares) = (TieredShard::new(), SharePartitions::default());
        let persister = &mut Persister::new(test.shard.cx().setup);
        let writer = &mut DeadLetterWriter::new(io_api::Tuning::DEFAULT);
        let member = ShareMember { group: "g".into(), id: "m".into() };
        let (cx, logs) = (&mut test.shard.cx(), &mut test.replicas.share_logs());
        shares.handle(cx, logs, requester(1), (member.clone(), ShareAction::OpenSession));
        let settings = &mut shares.group(cx, &member.group).settings;
        (settings.offset_reset, settings.read_committed) = (offset_reset, read_committed);
        let id = shares.add(cx, logs, &member.group, key(0)).unwrap();
        let stored = State { start_offset: Offset(-1), ..State::default() };
        shares.on_response(cx, id.to_bits(), Ok(stored));

        let (demand, mut offsets) =
            (ShareDemand { partitions: vec![key(0)], bytes_min: 1 }, vec![]);
        let (records, bytes) = (100, 1000);
        let budget = AcquisitionBudget {
            records,
            bytes,
            batch_size: 1,
            is_record_limit: false,
            has_records: false,
        };
        for _ in 0..4 {
            let (cx, logs) = (&mut test.shard.cx(), &mut test.replicas.share_logs());
            cx.now.wall_ms = 10_000;
            shares.end_of_turn(cx, logs, persister, writer);
            let reply = shares.acquire(cx, logs, &member, &demand, budget);
            let ShareReply::Acquired(results, _) = reply else { panic!("{reply:?}") };
            let acquired = results.into_iter().flat_map(|(_, it)| it.unwrap().acquired);
            offsets.extend(acquired.flat_map(|it| it.first.0..=it.last.0));
            test.run();
        }
        offsets.retain(|offset| ![3, 6, 7].contains(offset));
        assert_eq!(offsets, expected, "without the markers");
    }
}
