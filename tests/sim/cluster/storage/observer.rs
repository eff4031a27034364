//! Observes the brokers' disks, reports their changes to the model, and fires triggered crashes.

use std::cell::RefCell;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use base::{Token, TopicId, Uuid};
use bytes::Bytes;
use io_api::{DirectoryEntry, FileEffect};
use metadata::Image;
use node::Message;
use protocol::{Message as _, Reader, RemoteLogSegmentMetadataUpdateRecord};
use records::{BatchHeader, Batches};
use sim_driver::{Crash, Disk};

use super::model::{Place, headers};
use super::replays::Replays;
use super::script::{BROKERS, TOPICS, Trigger, TriggeredCrash, nodes};
use super::tiering::METADATA_TOPIC;
use crate::violation::Violation;
use crate::workload::Env;

/// The frame version, type and version of a RemoteLogSegmentMetadataUpdateRecord.
const SEGMENT_UPDATE: [u8; 3] = [1, 1, 0];
const COPY_SEGMENT_FINISHED: i8 = 1;

#[derive(Debug)]
pub(super) enum Observation {
    /// Committed metadata. A node may publish what others have published before.
    Image(Arc<Image>),
    /// A broker attempts to append batches to a replica.
    Write {
        node: usize,
        topic: usize,
        id: Option<TopicId>,
        bytes: Bytes,
        place: Place,
    },
    /// A broker attempts to record that these remote segments are copied.
    FinishedCopies(Vec<Uuid>),
    /// The replay of a journal attempts a write. It is true if that restores lost bytes.
    Replay(Result<bool, Violation>),
    Change {
        node: usize,
        topic: usize,
        trigger: Trigger,
    },
}

impl fmt::Display for Observation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image(image) => {
                let topics = TOPICS.iter().filter_map(|name| image.topic_by_name(name));
                topics.flat_map(|topic| topic.partitions.values()).try_for_each(|it| {
                    let (leader, epoch, isr) =
                        (nodes(&[it.leader]), it.leader_epoch, nodes(&it.isr));
                    write!(out, "leader {leader:?} in epoch {epoch}, ISR {isr:?}; ")
                })
            }
            Self::Write { node, topic, bytes, .. } => {
                write!(out, "n{node} {}: offset/epoch/producer", TOPICS[*topic])?;
                Batches::new(bytes.clone()).map_while(Result::ok).try_for_each(|batch| {
                    let it = batch.header();
                    let marker = if it.is_control() { "/marker" } else { "" };
                    write!(
                        out,
                        " {}/{}/{}{marker}",
                        it.base_offset, it.leader_epoch, it.producer_id
                    )
                })
            }
            Self::Replay(result) => write!(out, "replay: {result:?}"),
            Self::FinishedCopies(ids) => write!(out, "finished copies {ids:?}"),
            Self::Change { node, topic, trigger } => {
                write!(out, "n{node} {}: {trigger:?}", TOPICS[*topic])
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Observer {
    /// The run takes these after every event.
    pub(super) observations: Vec<Observation>,
    pub(super) armed_crashes: [Option<TriggeredCrash>; BROKERS],
    pub(super) replays: [Replays; BROKERS],
}

impl Observer {
    pub(super) fn install(observer: &Rc<RefCell<Self>>, env: &mut Env<Message>) {
        let shared = Rc::clone(observer);
        env.observe_posts(move |message| {
            if let Message::Published(published) = message {
                let image = Arc::clone(&published.image);
                shared.borrow_mut().observations.push(Observation::Image(image));
            }
        });
        for node in 0..BROKERS {
            let shared = Rc::clone(observer);
            env.world.observe_changes(node, move |disk, effect| {
                let mut observer = shared.borrow_mut();
                let trigger = observer.on_change(node, disk, effect);
                observer.advance_triggers(node, trigger)
            });
        }
    }

    fn on_change(
        &mut self,
        node: usize,
        disk: &Disk,
        effect: &FileEffect<Token>,
    ) -> Option<Trigger> {
        if let Some(result) = self.replays[node].on_change(disk, effect) {
            self.observations.push(Observation::Replay(result));
            return None;
        }
        let (topic, trigger) = match effect {
            FileEffect::Write { file, position, parts, .. } => {
                let path = file.path();
                if name(path.parent()?).starts_with(METADATA_TOPIC) && name(&path).ends_with(".log")
                {
                    let ids =
                        Some(finished_copies(parts.concat().into())).filter(|it| !it.is_empty());
                    self.observations.extend(ids.map(Observation::FinishedCopies));
                }
                let topic = topic_of_file(&path, ".log")?;
                let (id, bytes) = (topic_id(disk, path.parent()?), parts.concat().into());
                let is_earlier = |it: &DirectoryEntry| it.name < name(&path) && it.length > 0;
                let is_roll = *position == 0 && segments(disk, &path).any(|it| is_earlier(&it));
                let is_first = *position == 0 && !is_roll;
                let place = Place { is_first, previous: previous_batch(disk, &path, *position) };
                self.observations.push(Observation::Write { node, topic, id, bytes, place });
                (topic, is_roll.then_some(Trigger::Roll)?)
            }
            FileEffect::Truncate { file, length, .. } => {
                let path = file.path();
                let topic = topic_of_file(&path, ".log")?;
                let is_shorter = *length < disk.peek(&path)?.len() as u64;
                (topic, is_shorter.then_some(Trigger::Truncation)?)
            }
            FileEffect::Rename { to, .. } if to.ends_with("replication-offset-checkpoint") => {
                return Some(Trigger::Checkpoint);
            }
            FileEffect::Rename { from, to, .. } => classify_rename(disk, from, to)?,
            _ => return None,
        };
        self.observations.push(Observation::Change { node, topic, trigger });
        Some(trigger)
    }

    fn advance_triggers(&mut self, node: usize, trigger: Option<Trigger>) -> Option<Crash> {
        let armed = self.armed_crashes[node].as_mut()?;
        match armed.after {
            [first, rest @ ..] if Some(*first) == trigger => armed.after = rest,
            [] => armed.changes = armed.changes.saturating_sub(1),
            _ => {}
        }
        self.armed_crashes[node]
            .take_if(|armed| armed.after.is_empty() && armed.changes == 0)
            .map(|armed| armed.crash)
    }
}

/// The last batch of a log before a position of one of its segments.
fn previous_batch(disk: &Disk, segment: &Path, position: u64) -> Option<BatchHeader> {
    if position > 0 {
        return headers(disk.peek(segment)?.get(..position as usize)?).last();
    }
    let earlier = segments(disk, segment).filter(|it| it.name < name(segment));
    headers(disk.peek(&segment.with_file_name(earlier.map(|it| it.name).max()?))?).last()
}

fn finished_copies(batches: Bytes) -> Vec<Uuid> {
    let mut ids = Vec::new();
    for batch in Batches::new(batches).map_while(Result::ok) {
        let Ok(mut records) = batch.records(usize::MAX) else { continue };
        while let Ok(Some(record)) = records.next_record() {
            let body = record.value.and_then(|value| value.strip_prefix(&SEGMENT_UPDATE));
            let update = body.and_then(|body| {
                let reader = &mut Reader::new(Bytes::copy_from_slice(body));
                RemoteLogSegmentMetadataUpdateRecord::decode(reader, 0).ok()
            });
            let end = update.filter(|it| it.remote_log_segment_state == COPY_SEGMENT_FINISHED);
            ids.extend(end.map(|it| it.remote_log_segment_id.id));
        }
    }
    ids
}

fn classify_rename(disk: &Disk, from: &Path, to: &Path) -> Option<(usize, Trigger)> {
    if let Some(topic) = topic_of_file(to, ".log.swap") {
        return Some((topic, Trigger::Compaction));
    }
    if name(from).ends_with("-future") {
        return Some((topic_of_directory(to)?, Trigger::DirectoryMove));
    }
    let topic = topic_of_file(from, ".log")?;
    let is_last = segments(disk, from).all(|segment| segment.name <= name(from));
    is_last.then_some((topic, Trigger::Truncation))
}

/// The topic of a current replica's file, if the file has this suffix.
fn topic_of_file(path: &Path, suffix: &str) -> Option<usize> {
    path.to_str()?.ends_with(suffix).then(|| topic_of_directory(path.parent()?))?
}

fn topic_of_directory(path: &Path) -> Option<usize> {
    let topic = path.file_name()?.to_str()?.strip_suffix("-0")?;
    TOPICS.iter().position(|name| *name == topic)
}

fn topic_id(disk: &Disk, directory: &Path) -> Option<TopicId> {
    let text = std::str::from_utf8(disk.peek(&directory.join("partition.metadata"))?).ok()?;
    text.rsplit_once("topic_id: ")?.1.parse().ok()
}

/// The `.log` files in the directory of `file`.
fn segments(disk: &Disk, file: &Path) -> impl Iterator<Item = DirectoryEntry> {
    let entries = file.parent().and_then(|directory| disk.list(directory).ok());
    entries.into_iter().flatten().filter(|entry| entry.name.ends_with(".log"))
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
