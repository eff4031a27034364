//! Joins the listing of a log directory with its checkpoints.

use std::sync::Arc;

use base::{Map, Offset, SortedMap, TopicId, TopicPartition};
use broker_replicas::topics::METADATA_TOPIC;
use commitlog::FoundDirectory;
use shard_messages::{DiskSpace, FoundFuture, FoundLog, LogDirectory};

/// The logs of a directory, each with its checkpointed offsets.
pub(super) fn inventory(found: &FoundDirectory) -> LogDirectory {
    let logs = found.logs.iter().map(|(name, id)| (name.clone(), found_log(found, name, *id)));
    let logs: Map<TopicPartition, FoundLog> = logs.collect();
    let futures = found.futures.iter().map(|future| {
        let mut log = found_log(found, &future.partition, future.topic_id);
        log.is_provisional = true;
        if !found.clean_shutdown {
            // The entry may belong to an earlier log of this name that has moved away.
            log.recovery_point = Offset(0);
        }
        FoundFuture { partition: future.partition.clone(), name: future.name.clone(), log }
    });
    // The high watermarks are checkpointed more often, so they list a new log first.
    let listed = found.recovery_points.keys().chain(found.high_watermarks.keys());
    let missing = listed.filter(|name| !logs.contains_key(*name));
    let recovery_point = |name| found.recovery_points.get(name).copied().unwrap_or_default();
    LogDirectory {
        space: DiskSpace::default(),
        offline: None,
        clean_shutdown: found.clean_shutdown.then(|| found.broker_epoch.unwrap_or(-1)),
        has_checkpoints: found.has_checkpoints,
        missing: missing.map(|name| (name.clone(), recovery_point(name))).collect(),
        logs,
        summaries: Arc::new(found.summaries.clone()),
        futures: futures.collect(),
    }
}

fn found_log(found: &FoundDirectory, name: &TopicPartition, topic_id: Option<TopicId>) -> FoundLog {
    let entry = |checkpoint: &SortedMap<TopicPartition, Offset>| checkpoint.get(name).copied();
    FoundLog {
        topic_id,
        recovery_point: entry(&found.recovery_points).unwrap_or_default(),
        log_start_offset: entry(&found.log_start_offsets).unwrap_or_default(),
        first_dirty: entry(&found.first_dirty),
        high_watermark: entry(&found.high_watermarks).unwrap_or_default(),
        is_provisional: topic_id.is_none() && &*name.topic != METADATA_TOPIC,
    }
}
