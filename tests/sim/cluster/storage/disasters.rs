//! Replaces disks and restores old metadata. Both make records look unwanted that are not.

use std::path::Path;

use base::Duration;
use protocol::{CreateTopicsRequest, DeleteTopicsRequest, ErrorCode};

use super::DIRECTORIES;
use super::admin::create;
use super::run::{DEADLINE, StorageRun};
use super::script::{BROKERS, TOPICS};
use super::tiering::{METADATA_TOPIC, topic_settings};
use super::workload::Backup;
use crate::cluster::actors::{Pipeline, Target, only};
use crate::node::Node;
use crate::operations::decode_response;
use crate::violation::{Violation, ensure};

const METADATA_DIRECTORY: &str = "/data/__cluster_metadata-0";
const VERSION: i16 = 5;
/// Two of the intervals at which brokers look for the segments of deleted topics.
const SWEEP_TIME: Duration = Duration::from_millis(4_500);
/// The cluster is idle after the restore, so more events than these are a busy loop.
const RESTORE_EVENTS_MAX: u64 = 600_000;

impl StorageRun {
    /// Empties and formats the directories of a broker that is down. They get new ids.
    pub(super) fn replace_disk(&mut self, node: usize) {
        if self.env.world.is_running(node) {
            return;
        }
        let mut random = self.env.random.fork(&format!("disk {node} at {:?}", self.now()));
        let disk = self.env.world.disk(node);
        DIRECTORIES.iter().for_each(|directory| disk.uninstall(Path::new(directory)));
        self.workload.plan.node(node).format(disk, &mut random);
        self.workload.false_alarms.is_damage_injected = true;
        self.workload.clients.ledger.on_disk_replaced(node);
    }

    /// Copies the metadata of all nodes at one moment, as a snapshot of their file systems does.
    pub(super) fn back_up_metadata(&mut self) -> Result<(), Violation> {
        self.expect("no metadata topic", |run| {
            run.ledger().image.topic_id(METADATA_TOPIC).is_some()
        })?;
        let copy = |node| {
            let disk = self.env.world.peek_disk(node);
            let files = disk.files().into_iter().filter(|it| it.starts_with(METADATA_DIRECTORY));
            files.filter_map(|path| Some((path.clone(), disk.peek(&path)?.to_vec()))).collect()
        };
        self.workload.backup = Some((0..self.node_count()).map(copy).collect());
        Ok(())
    }

    /// Starts the stopped nodes with metadata that lacks the topics. Other topics then take their
    /// names, and are deleted. The model has ended, so only the store's objects are checked.
    pub(super) fn restore_metadata(&mut self, backup: Backup) -> Result<(), Violation> {
        self.env.world.note(format_args!("step restoring the metadata"), &[]);
        // The logs now have leader epochs that the metadata rules out.
        self.workload.false_alarms.is_damage_injected = true;
        self.workload.clients.ledger.restored_at = Some(self.now());
        self.events_max = self.env.world.trace().count() + RESTORE_EVENTS_MAX;
        for (node, files) in backup.iter().enumerate() {
            let disk = self.env.world.disk(node);
            disk.uninstall(Path::new(METADATA_DIRECTORY));
            files.iter().for_each(|(path, bytes)| disk.install(path, bytes));
            self.start(node)?;
        }
        self.run_for(SWEEP_TIME)?;
        let replicas = Vec::from_iter(0..BROKERS);
        let request = create(TOPICS[0], &replicas, &topic_settings(&[("retention.ms", "1")]));
        self.request_until_accepted(&Pipeline::new(Target::Node(0), VERSION, &request), |bytes| {
            Ok(only(&decode_response::<CreateTopicsRequest>(bytes, VERSION)?.topics)?.error_code)
        })?;
        let topic_names = vec![TOPICS[0].into()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 500, ..Default::default() };
        self.request_until_accepted(&Pipeline::new(Target::Node(0), VERSION, &request), |bytes| {
            Ok(only(&decode_response::<DeleteTopicsRequest>(bytes, VERSION)?.responses)?.error_code)
        })?;
        let kept = self.env.world.object_store().segments().count();
        self.workload.clients.ledger.counts.objects_orphaned += kept as u64;
        self.stop_nodes(&self.workload.plan.clone())
    }

    /// Afterwards the brokers get time to sweep.
    fn request_until_accepted(
        &mut self,
        pipeline: &Pipeline,
        error_of: impl Fn(&bytes::Bytes) -> Result<ErrorCode, Violation>,
    ) -> Result<(), Violation> {
        let until = self.now() + DEADLINE;
        loop {
            let code = error_of(&self.probe(pipeline.clone())?)?;
            self.run_for(SWEEP_TIME)?;
            if code == ErrorCode::NONE {
                return Ok(());
            }
            ensure(self.now() < until, || format!("no progress after the restore: {code}"))?;
        }
    }
}
