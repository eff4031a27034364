//! A directory that a power loss has left, with segment checkpoints, a journal that two shards
//! share, and a topic policy.

use blackbox::{Broker, Target, target};
use client::ConfigResource;
use faultfs::Unsynced;

use super::{copy, fixture, restore};
use crate::load::WideTopic;
use crate::load::checkpointed::{check_records, checkpoints, write, write_checkpointed};

const PARTITIONS: i32 = 6;
const ROUNDS: i64 = 8;
const RECORDS: i64 = 4;

#[test]
fn release_0_4_0_opens_after_a_power_loss() {
    // Kafka neither replays journals nor enforces policies.
    if target() == Target::Kafka {
        return;
    }
    let (mut broker, _) = restore("format-3-0.4.0-power-loss", &[]);
    let mut wide = WideTopic::existing(&broker, PARTITIONS, ROUNDS);
    assert_eq!(wide.incomplete_logs(&broker.data()), PARTITIONS as usize);
    assert!(!checkpoints(&broker).is_empty());
    broker.start_and_wait();
    wide.check();
    broker.tool("topics --delete --topic t").fails().says("Topic policy 'keep'");
    write(&broker, "t", RECORDS..RECORDS + 1);
    assert_eq!(check_records(&broker, "t"), RECORDS + 1);
}

#[test]
#[ignore = "writes tests/blackbox/fixtures/new-checkpoints with the binary under test"]
fn write_checkpoint_fixture() {
    let settings = [
        ("corelane.shards", "2"),
        ("corelane.segment.checkpoint.interval.ms", "50"),
        ("metadata.max.idle.interval.ms", "0"),
    ];
    let mut broker = Broker::on_faultfs(&settings, env!("CARGO_BIN_EXE_faultfs"), 1 << 30);
    broker.client().create_topic("t", 1, &[("retention.ms", "-1")]);
    let policy = ("corelane.topic.policy.keep", Some("topics=t;deny=delete"));
    broker.client().alter_configs(ConfigResource::BrokerDefaults, &[policy]);
    // The second checkpoint shows that the first is durable.
    write_checkpointed(&broker, 0..RECORDS / 2);
    write_checkpointed(&broker, RECORDS / 2..RECORDS);
    let mut wide = WideTopic::create(&broker, PARTITIONS);
    (0..ROUNDS).for_each(|_| wide.write());
    broker.lose_power(Unsynced::Lost);
    copy(&broker.on_disk("data"), &fixture("new-checkpoints"));
}
