use base::LeaderEpoch;

use super::*;
use crate::testing::{NOW, params};

/// A sole voter that has won epoch 1 and is about to report that. It has no files.
pub(crate) fn elected() -> RaftDriver {
    let (mut driver, mut outputs) = (RaftDriver::new(&params()), Vec::new());
    driver.raft.start(NOW, None, &mut outputs).unwrap();
    let Some(Output::WriteElection(_, write)) = outputs.pop() else { panic!("{outputs:?}") };
    driver.raft.on_election_written(NOW, write, &mut outputs);
    driver.stage = Stage::Running;
    driver.outputs = vec![Output::Leading(LeaderEpoch(1))];
    driver
}

/// An [`elected`] driver that can append records, which never reach a disk.
pub(crate) fn elected_for_appends() -> RaftDriver {
    let mut driver = elected();
    driver.store.hold_appends();
    driver
}

/// Advances raft's high watermark, and returns a function that releases the output for it.
pub(crate) fn sync_withholding_output(
    driver: &mut RaftDriver,
) -> impl FnOnce(&mut RaftDriver) + use<> {
    let (end, mut outputs) = (driver.raft.end_offset(), Vec::new());
    driver.raft.on_synced(NOW, end, &mut outputs);
    assert_eq!(driver.raft.high_watermark(), Some(end));
    assert_eq!(outputs, [Output::HighWatermark(end)]);
    move |driver| driver.outputs.extend(outputs)
}

fn reports_leading(driver: &mut RaftDriver) -> bool {
    matches!(driver.poll(NOW, &mut Effects::new()), Some(RaftEvent::Leading))
}

#[test]
fn activation_waits_for_a_truncation() {
    let mut driver = elected();
    driver.is_log_paused = true;
    assert!(!reports_leading(&mut driver));
    driver.is_log_paused = false;
    assert!(reports_leading(&mut driver));
}

#[test]
fn leadership_of_a_past_epoch_does_not_activate_the_controller() {
    let mut driver = elected();
    driver.outputs = vec![Output::Leading(LeaderEpoch(0))];
    assert!(!reports_leading(&mut driver));
}

#[test]
fn an_election_won_during_shutdown_does_not_activate_the_controller() {
    let mut driver = elected();
    driver.stage = Stage::Closing;
    assert!(!reports_leading(&mut driver));
}
