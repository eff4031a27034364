//! With `flush.messages=1`, a batch that is acknowledged with `acks=all` is synced on every member
//! of the ISR. This reads the disks, so it needs no power loss at the right moment.

use std::collections::BTreeSet;
use std::path::Path;

use node::Message;
use records::BatchHeader;
use sim_driver::World;

use super::ledger::Ledger;
use super::model::{Content, headers, identity};
use super::script::{TOPICS, nodes, replica_directories};
use crate::excuses::Excuse;
use crate::journal;
use crate::violation::{Violation, ensure};

/// Checks an entry of a topic's model whose acknowledgement has just arrived. A replica that has
/// joined the ISR since the leader sent it needed the batch in order to join.
pub(super) fn check(
    world: &World<Message>,
    ledger: &Ledger,
    (topic, index): (usize, usize),
) -> Result<(), Violation> {
    let Some((partition, model)) = ledger.partition(topic).zip(ledger.model(topic)) else {
        return Ok(());
    };
    let (batch, rules) = (&model.entries[index].batch, ledger.rules(topic, world.now()));
    for node in nodes(&partition.isr) {
        let disk = world.peek_disk(node);
        let is_synced = durable_batches(world, node, topic).contains(&identity(&batch.header));
        let is_removed = || {
            let mut segments = disk.files().into_iter().filter(|path| is_segment_of(path, topic));
            let mut objects = world.object_store().segments().filter_map(|(_, log)| log);
            let is_compacted = rules.policy.was_compacted
                && !segments.any(|path| disk.peek(&path).is_some_and(|it| contains(it, batch)));
            is_compacted
                || model.is_deletable(index, batch.base(), rules)
                || objects.any(|log| contains(log, batch))
                || ledger.has_replaced_disk(node, topic)
        };
        let is_excused = || {
            rules.excuses.apply(model.discarded(index))
                || rules.excuses.apply_if(Excuse::RemovedBatch, is_removed())
        };
        ensure(is_synced || is_excused(), || {
            let (id, offset, name) = (batch.id, batch.base(), TOPICS[topic]);
            format!(
                "unsynced record: n{node} can lose the acknowledged {id:?} at {offset} of {name}"
            )
        })?;
    }
    Ok(())
}

/// The [`identity`] of each batch of a topic that would survive a power loss of the node.
pub(super) fn durable_batches(
    world: &World<Message>,
    node: usize,
    topic: usize,
) -> BTreeSet<(i64, u32)> {
    let files = journal::durable_files(world.peek_disk(node), |path| is_segment_of(path, topic));
    files.values().flat_map(|it| batches(it)).collect()
}

/// The base offsets of a replica's segment files.
pub(super) fn segment_bases(
    world: &World<Message>,
    node: usize,
    topic: usize,
) -> impl Iterator<Item = i64> {
    let (disk, directories) = (world.peek_disk(node), replica_directories(topic));
    let files = directories.into_iter().flat_map(|it| disk.list(&it).unwrap_or_default());
    files.filter_map(|file| file.name.strip_suffix(".log")?.parse().ok())
}

/// The batches of a replica's last segment.
pub(super) fn active_batches(
    world: &World<Message>,
    node: usize,
    topic: usize,
) -> Vec<BatchHeader> {
    let (disk, directories) = (world.peek_disk(node), replica_directories(topic));
    let segments = directories.iter().flat_map(|directory| {
        let files = disk.list(directory).unwrap_or_default().into_iter();
        files.filter(|it| it.name.ends_with(".log")).map(|it| directory.join(it.name))
    });
    headers(segments.max().and_then(|path| disk.peek(&path)).unwrap_or_default()).collect()
}

/// Whether a replica has the producer snapshot at the base offset of its last segment.
pub(super) fn has_active_snapshot(world: &World<Message>, node: usize, topic: usize) -> bool {
    let Some(base) = segment_bases(world, node, topic).max() else { return false };
    let name = format!("{base:020}.snapshot");
    replica_directories(topic)
        .iter()
        .any(|it| world.peek_disk(node).peek(&it.join(&name)).is_some())
}

/// Includes segments and directories with the suffix of a compaction, a move or a deletion.
fn is_segment_of(path: &Path, topic: usize) -> bool {
    let mut names = path.iter().rev().map(|name| name.to_string_lossy());
    names.next().is_some_and(|file| file.contains(".log"))
        && names.next().is_some_and(|directory| directory.starts_with(TOPICS[topic]))
}

fn batches(segment: &[u8]) -> impl Iterator<Item = (i64, u32)> {
    headers(segment).map(|it| identity(&it))
}

fn contains(segment: &[u8], batch: &Content) -> bool {
    batches(segment).any(|it| it == identity(&batch.header))
}
