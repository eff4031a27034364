//! When coordinators load and unload, on real replicas.

use broker_replicas::fixture::Fixture;
use broker_replicas::logs::testing::{TestShard, config, key, new_log, requester, state};
use broker_replicas::replicas::ReplicaManager;
use protocol::RegisterBrokerRecord;

use super::*;

struct Harness {
    shard: TestShard,
    replicas: ReplicaManager,
    coordinators: Coordinators,
}

impl Harness {
    /// The metadata names this broker as the leader of the transaction log.
    fn new() -> Self {
        let (mut shard, mut log) = (TestShard::new(), new_log(0, config(&[])));
        let mut replicas = ReplicaManager::new(shard.cx().setup, &Random::new(1));
        log.name.topic = txn::TRANSACTION_STATE_TOPIC.into();
        replicas.add_partition(&mut shard.cx(), log, &state(&[1, 2], 1, 0));
        while let Some(completions) = Some(shard.perform_io()).filter(|it| !it.is_empty()) {
            for (step, outcome) in completions {
                replicas.on_file(&mut shard.cx(), step, outcome);
            }
        }
        let coordinators = Coordinators::new(shard.cx().setup, Random::new(1));
        Self { shard, replicas, coordinators }
    }

    /// Runs a turn with the broker epochs of this process and of the image.
    fn is_coordinator(&mut self, own_epoch: Option<i64>, broker_epoch: i64) -> bool {
        let mut view = Fixture::new("").view;
        view.broker_epoch = own_epoch;
        let record = RegisterBrokerRecord { broker_id: 1, broker_epoch, ..Default::default() };
        Arc::make_mut(&mut view.image).replay(&record.into()).unwrap();
        let cx = &mut Context { view: Some(&view), image: Some(&view.image), ..self.shard.cx() };
        let request = txn::Request::List(txn::ListFilter::new(&Default::default()).unwrap());
        let parts = vec![CoordinatorRequest { key: key(0), request }];
        let logs = &mut self.replicas.coordinator_logs();
        self.coordinators.handle_transactions(cx, logs, requester(1), parts);
        self.coordinators.end_of_turn(cx, &mut self.replicas.coordinator_logs());
        let Some((_, Reply::Transaction(responses))) = self.shard.reply() else { panic!() };
        matches!(responses[..], [txn::Response::List(Ok(_))])
    }
}

#[test]
fn a_restarted_broker_coordinates_only_once_the_image_has_its_registration() {
    let mut harness = Harness::new();
    assert!(!harness.is_coordinator(None, 5));
    assert!(!harness.is_coordinator(Some(9), 5));
    assert!(harness.is_coordinator(Some(9), 9));
}

#[test]
fn a_skipped_leader_epoch_reloads_the_coordinator() {
    let mut harness = Harness::new();
    for (epoch, reloads) in [(0, false), (1, false), (3, true), (3, false)] {
        let state = state(&[1, 2], 1, epoch);
        harness.replicas.update_partition(&mut harness.shard.cx(), key(0), &state);
        assert!(harness.is_coordinator(Some(5), 5));
        let command = harness.coordinators.next_marker_command();
        assert_eq!(matches!(command, Some(MarkerCommand::Cancel(_))), reloads, "epoch {epoch}");
    }
}
