//! Valid settings that lie beyond the usual range.

use protocol::DeleteTopicsRequest;

use super::*;

/// The records of one deletion or of one topic's deletion marks share a batch.
#[test]
fn a_small_message_size_limit_does_not_stop_deletions() {
    let mut cluster = tiered(Scope::File, &[("message.max.bytes", "1000")]);
    create_filled(&mut cluster, "t", &[NO_LOCAL_RETENTION, ("max.message.bytes", "20000")], 61);
    await_offset(&mut cluster, EARLIEST_LOCAL, 60);
    cluster.alter(Entity::Topic("t"), &[("retention.bytes", "305000")]);
    cluster.wait_until("the expired segments are deleted", |it| stored_segments(it) == 30);

    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    cluster.call_version(0, 5, &request);
    cluster.wait_until("the topic's segments are deleted", |it| stored_segments(it) == 0);
}

#[test]
fn an_upload_may_take_many_task_intervals() {
    let mut cluster = tiered(Scope::File, &[("remote.log.manager.task.interval.ms", "20")]);
    slow_down_store(&mut cluster, 2_000);
    create_remote(&mut cluster, 1);
    assert_eq!(cluster.world().object_store().counts().copies, 1);
}

#[test]
fn segments_are_copied_and_read_with_the_largest_settings() {
    let (int, long) = (&*i32::MAX.to_string(), &*i64::MAX.to_string());
    let almost = &*(i64::MAX - 1).to_string();
    let configs = [
        ("corelane.remote.fetch.cache.bytes", long),
        ("remote.list.offsets.request.timeout.ms", long),
        ("remote.log.manager.copier.thread.pool.size", int),
        ("remote.log.manager.copy.max.bytes.per.second", almost),
        ("remote.log.manager.copy.quota.window.num", int),
        ("remote.log.manager.copy.quota.window.size.seconds", int),
        ("remote.log.manager.expiration.thread.pool.size", int),
        ("remote.log.manager.fetch.max.bytes.per.second", almost),
        ("remote.log.manager.task.interval.ms", long),
        ("remote.log.manager.task.retry.backoff.max.ms", long),
        ("remote.log.manager.task.retry.backoff.ms", long),
        ("remote.log.metadata.custom.metadata.max.bytes", int),
        ("remote.log.reader.threads", int),
    ];
    let mut cluster = tiered(Scope::File, &configs);
    create_remote(&mut cluster, 2);
    assert_readable(&mut cluster, 0);
    assert_eq!(cluster.list_offset("t", 0), 0);

    cluster.world().set_store_faults(StoreFaults::OUTAGE);
    append(&mut cluster, "t", 1);
    cluster.run_ms(5_000);
    assert_eq!(stored_segments(&mut cluster), 3);
}
