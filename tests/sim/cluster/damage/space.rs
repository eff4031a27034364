//! A nearly full disk, which has room for the producers' records but not for a copy of a segment.

use base::Duration;
use protocol::CreateTopicsRequest;
use protocol::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};

use super::clients::Producer;
use super::script::Script;
use super::{BYSTANDER, RESERVE_BYTES};
use crate::cluster::requests::CREATE_VERSION;
use crate::cluster::storage::node_id;
use crate::violation::{Violation, ensure};

/// The free space above twice the reserve. The producers and the metadata log need about a minute
/// to use it up, whereas the disk stays small for at most half of that.
const ROOM_BYTES: u64 = 400_000;
const BALLAST_BATCHES: usize = 12;
const BALLAST_BATCH_BYTES: usize = 50_000;
/// A real disk does not shrink, so the broker may rely on its last measurement for this long.
const MEASUREMENT: Duration = Duration::from_millis(1_200);
/// Enough for the scrub to find the damage.
const OBSERVATION: Duration = Duration::from_secs(6);

impl Script<'_> {
    /// Creates the topic that only the victim holds, and makes one log larger than the room.
    pub(super) fn prepare_small_disk(&mut self, victim: usize) -> Result<(), Violation> {
        let broker_ids = vec![node_id(victim).0];
        let topics = vec![CreatableTopic {
            name: BYSTANDER.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { broker_ids, ..Default::default() }],
            ..Default::default()
        }];
        let request = CreateTopicsRequest { topics, timeout_ms: 2_000, ..Default::default() };
        self.request("no topic", CREATE_VERSION, &request, |it| it.topic_id(BYSTANDER).is_some())?;
        self.run.workload.spawn(Producer::of_ballast(BALLAST_BATCHES, BALLAST_BATCH_BYTES));
        self.expect("not writable", |run| run.workload.is_idle())?;
        self.run.workload.spawn(Producer::of_bystander());
        Ok(())
    }

    /// The victim's logs must be intact and in sync, so that their repair needs no lasting space.
    pub(super) fn shrink_disk(&mut self, victim: usize) -> Result<(), Violation> {
        let disk = self.run.env.world.disk(victim);
        disk.set_capacity_bytes(disk.used_bytes() + 2 * RESERVE_BYTES + ROOM_BYTES);
        self.run.run_for(MEASUREMENT)
    }

    /// Lets the bystander write for a while. The operator then makes room for the repair.
    pub(super) fn grow_disk(&mut self, victim: usize) -> Result<(), Violation> {
        self.run.run_for(OBSERVATION)?;
        ensure(!self.observer.has_filled_disk.get(), || {
            format!("no room: a protective copy has filled the disk of n{victim}")
        })?;
        self.note(&format!("the disk of n{victim} grows"));
        self.run.env.world.disk(victim).set_capacity_bytes(u64::MAX);
        Ok(())
    }
}
