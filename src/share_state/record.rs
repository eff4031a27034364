//! The records of `__share_group_state`, in Kafka 4.4's format.

use base::{LeaderEpoch, Offset, PartitionIndex};
use bytes::Bytes;
use coordinator::{KeyValue, ReplayError};
use protocol::{
    ShareRecord, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue,
};

use crate::entry::{Change, Snapshot, Update};
use crate::message::{ShareKey, State};

pub(crate) fn encode(key: &ShareKey, change: &Change) -> KeyValue {
    let (group_id, topic_id, partition) = (key.group.clone(), key.topic, key.partition.0);
    let record = if let Change::Update(update) = change {
        let key = ShareUpdateKey { group_id, topic_id, partition, ..Default::default() };
        ShareRecord::ShareUpdate(key, Some(update_value(update)))
    } else {
        let key = ShareSnapshotKey { group_id, topic_id, partition, ..Default::default() };
        let value = if let Change::Snapshot(it) = change { Some(snapshot_value(it)) } else { None };
        ShareRecord::ShareSnapshot(key, value)
    };
    let (key, value) = record.encode(0).expect("a group id from a request fits into a key");
    KeyValue { key, value }
}

/// Returns `None` for a record without effect, such as one of a newer Kafka.
pub(crate) fn decode(
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(ShareKey, Change)>, ReplayError> {
    let (key, value) = (Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice));
    let record = ShareRecord::decode(&key, value.as_ref())?;
    let (group, topic, partition, change) = match record {
        ShareRecord::ShareSnapshot(key, value) => {
            let change = value.map(snapshot).map_or(Change::Tombstone, Change::Snapshot);
            (key.group_id, key.topic_id, key.partition, change)
        }
        ShareRecord::ShareUpdate(key, Some(value)) => {
            (key.group_id, key.topic_id, key.partition, Change::Update(update(value)))
        }
        _ => return Ok(None),
    };
    Ok(Some((ShareKey { topic, partition: PartitionIndex(partition), group }, change)))
}

fn snapshot_value(snapshot: &Snapshot) -> ShareSnapshotValue {
    let state = &snapshot.state;
    ShareSnapshotValue {
        snapshot_epoch: snapshot.epoch,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch.0,
        start_offset: state.start_offset.0,
        delivery_complete_count: state.delivery_complete_count,
        create_timestamp: snapshot.created_ms,
        write_timestamp: snapshot.written_ms,
        state_batches: state.batches.iter().map(Into::into).collect(),
        ..Default::default()
    }
}

fn snapshot(value: ShareSnapshotValue) -> Snapshot {
    Snapshot {
        epoch: value.snapshot_epoch,
        state: State {
            state_epoch: value.state_epoch,
            leader_epoch: LeaderEpoch(value.leader_epoch),
            start_offset: Offset(value.start_offset),
            delivery_complete_count: value.delivery_complete_count,
            batches: value.state_batches.into_iter().map(Into::into).collect(),
        },
        created_ms: value.create_timestamp,
        written_ms: value.write_timestamp,
    }
}

fn update_value(update: &Update) -> ShareUpdateValue {
    ShareUpdateValue {
        snapshot_epoch: update.snapshot_epoch,
        leader_epoch: update.leader_epoch.0,
        start_offset: update.start_offset.0,
        delivery_complete_count: update.delivery_complete_count,
        state_batches: update.batches.iter().map(Into::into).collect(),
        ..Default::default()
    }
}

fn update(value: ShareUpdateValue) -> Update {
    Update {
        snapshot_epoch: value.snapshot_epoch,
        leader_epoch: LeaderEpoch(value.leader_epoch),
        start_offset: Offset(value.start_offset),
        delivery_complete_count: value.delivery_complete_count,
        batches: value.state_batches.into_iter().map(Into::into).collect(),
    }
}
