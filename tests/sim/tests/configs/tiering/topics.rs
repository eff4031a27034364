//! Topic configs, and the broker configs that they inherit from.

use super::*;

/// Runs `check` with `configs` set in the file, on the running broker, and on the existing topic
/// `t`, which is empty. The names are those of topic configs.
fn in_each_scope(configs: &[(&'static str, &str)], check: impl Fn(&mut Cluster)) {
    let inherited = |name| match name {
        "local.retention.ms" => "log.local.retention.ms",
        "local.retention.bytes" => "log.local.retention.bytes",
        "remote.copy.lag.ms" => "log.remote.copy.lag.ms",
        "remote.copy.lag.bytes" => "log.remote.copy.lag.bytes",
        _ => panic!("{name} has no broker config here"),
    };
    let defaults = Vec::from_iter(configs.iter().map(|(name, value)| (inherited(*name), *value)));
    for (in_file, update) in [
        (&defaults[..], None),
        (&[], Some((Entity::AllBrokers, &defaults[..]))),
        (&[], Some((Entity::Topic("t"), configs))),
    ] {
        let mut cluster = tiered(Scope::File, in_file);
        create_filled(&mut cluster, "t", &[], 0);
        if let Some((entity, configs)) = update {
            cluster.alter(entity, configs);
        }
        check(&mut cluster);
    }
}

// Tests configs (broker, dynamic): log.local.retention.ms
// Tests configs (topic): local.retention.ms
#[test]
fn a_copied_segment_leaves_the_disk_at_the_local_retention_time() {
    in_each_scope(&[("local.retention.ms", "5000")], |cluster| {
        append(cluster, "t", 1);
        cluster.run_ms(3_000);
        append(cluster, "t", 1);
        assert_within(await_offset(cluster, EARLIEST_LOCAL, 1), 1_800..=2_500, "closed");
        assert_within(await_offset(cluster, EARLIEST_LOCAL, 2), 2_500..=4_000, "active");
        assert_eq!(cluster.list_offset("t", EARLIEST), 0);
        assert_readable(cluster, 0);
    });
}

// Tests configs (broker, dynamic): log.local.retention.bytes
// Tests configs (topic): local.retention.bytes
#[test]
fn the_disk_keeps_at_least_the_local_retention_size() {
    in_each_scope(&[("local.retention.bytes", "35000")], |cluster| {
        append(cluster, "t", 8);
        cluster.run_ms(5_000);
        let offsets = [EARLIEST, EARLIEST_LOCAL].map(|it| cluster.list_offset("t", it));
        assert_eq!(offsets, [0, 4]);
        assert_eq!(cluster.files(0, "t-0", ".log").len(), 4);
        assert_readable(cluster, 0);
    });
}

// Tests configs (broker, dynamic): log.remote.copy.lag.ms
// Tests configs (topic): remote.copy.lag.ms
#[test]
fn a_copy_waits_for_the_time_lag() {
    for configs in [
        &[("remote.copy.lag.ms", "5000")][..],
        &[("remote.copy.lag.ms", "-1"), ("local.retention.ms", "5000")],
    ] {
        in_each_scope(configs, |cluster| {
            append(cluster, "t", 1);
            cluster.run_ms(2_000);
            append(cluster, "t", 1);
            assert_within(await_offset(cluster, LATEST_TIERED, 0), 2_800..=3_600, configs);
        });
    }
}

// Tests configs (broker, dynamic): log.remote.copy.lag.bytes
// Tests configs (topic): remote.copy.lag.bytes
#[test]
fn a_copy_waits_for_the_size_lag_unless_the_time_lag_is_zero() {
    let an_hour = ("remote.copy.lag.ms", "3600000");
    for (configs, copied) in [
        (&[an_hour, ("remote.copy.lag.bytes", "25000")][..], 4),
        (&[an_hour, ("local.retention.bytes", "45000")], 2),
        (&[("remote.copy.lag.bytes", "25000")], 6),
    ] {
        in_each_scope(configs, |cluster| {
            append(cluster, "t", 8);
            cluster.run_ms(3_000);
            assert_eq!(cluster.list_offset("t", LATEST_TIERED), copied, "{configs:?}");
        });
    }
}

// Tests configs (topic): remote.storage.enable remote.log.delete.on.disable
#[test]
fn enabling_copies_existing_segments_and_disabling_deletes_them_only_with_consent() {
    let mut cluster = tiered(Scope::File, &[]);
    cluster.create_topic("t", &[0], &[SMALL_SEGMENTS, NO_LOCAL_RETENTION]);
    append(&mut cluster, "t", 4);
    cluster.run_ms(3_000);
    assert_eq!((stored_segments(&mut cluster), cluster.list_offset("t", EARLIEST_LOCAL)), (0, 0));

    cluster.alter(Entity::Topic("t"), &[ENABLE]);
    await_offset(&mut cluster, EARLIEST_LOCAL, 3);
    let disable = [("remote.storage.enable", "false")];
    assert_eq!(cluster.try_alter(Entity::Topic("t"), &disable), ErrorCode::INVALID_CONFIG);
    cluster.alter(Entity::Topic("t"), &[("remote.log.delete.on.disable", "true")]);
    cluster.run_ms(3_000);
    assert_eq!(stored_segments(&mut cluster), 3);
    assert_readable(&mut cluster, 0);

    cluster.alter(Entity::Topic("t"), &disable);
    cluster.wait_until("the objects are deleted", |it| stored_segments(it) == 0);
    assert_eq!(cluster.list_offset("t", EARLIEST), 3);
}

// Tests configs (topic): remote.log.copy.disable
#[test]
fn disabled_copies_leave_the_remote_segments_readable_until_they_expire() {
    let mut cluster = tiered(Scope::File, &[]);
    create_remote(&mut cluster, 2);
    let disable = [("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")];
    cluster.alter(Entity::Topic("t"), &disable);
    append(&mut cluster, "t", 4);
    cluster.run_ms(3_000);
    assert_eq!(stored_segments(&mut cluster), 2);
    assert_readable(&mut cluster, 0);

    // Retention also passes the segments that were never copied.
    cluster.alter(Entity::Topic("t"), &[("retention.bytes", "25000")]);
    await_offset(&mut cluster, EARLIEST, 4);
    cluster.wait_until("the objects are deleted", |it| stored_segments(it) == 0);

    cluster.alter(Entity::Topic("t"), &[("remote.log.copy.disable", "false")]);
    await_offset(&mut cluster, LATEST_TIERED, 5);
}

// Tests configs (broker): remote.log.storage.system.enable
#[test]
fn only_a_cluster_with_tiered_storage_accepts_a_tiered_topic() {
    for (mut cluster, error, copies) in [
        (Cluster::single(&[]), ErrorCode::INVALID_CONFIG, 0),
        (tiered(Scope::File, &[("remote.log.storage.system.enable", "true")]), ErrorCode::NONE, 1),
    ] {
        cluster.create_topic("t", &[0], &[SMALL_SEGMENTS]);
        append(&mut cluster, "t", 2);
        assert_eq!(cluster.try_alter(Entity::Topic("t"), &[ENABLE]), error);
        cluster.run_ms(3_000);
        assert_eq!(stored_segments(&mut cluster), copies);
    }
}

// Tests configs (broker): remote.log.metadata.manager.impl.prefix
#[test]
fn the_prefix_selects_the_settings_of_the_metadata_topic() {
    let configs = [
        ("remote.log.metadata.manager.impl.prefix", "own."),
        ("own.remote.log.metadata.topic.num.partitions", "3"),
        ("own.remote.log.metadata.topic.replication.factor", "1"),
        ("own.remote.log.metadata.topic.min.isr", "1"),
    ];
    let mut cluster = tiered(Scope::File, &configs);
    let image = cluster.image();
    assert_eq!(image.topic_by_name("__remote_log_metadata").unwrap().partitions.len(), 3);
    create_remote(&mut cluster, 1);
}
