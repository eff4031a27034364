//! Expires the records that are set aside in one log directory, gives them up before they would
//! fill it, and notices when an operator removes them or deletes their topic (decision 0084).

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, Instant, SortedMap, TopicId};
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use commitlog::{CopyKind, CopyRoom, DeletionTime, SetAsideFile};
use io_api::{DirectoryEntry, FileEffect, FileOutcome, FileRef};
use metadata::Image;

use crate::cluster::DynamicConfig;

/// How often a directory is listed while it has such files.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// How long the file system may take to report the space of removed files.
const FREEING_TIME: Duration = Duration::from_millis(150);
const FOUND: &str = "found truncated records that were set aside";

/// It has at most one file effect in flight.
#[derive(Debug)]
pub(super) struct SetAsideRetention {
    index: u16,
    path: PathBuf,
    room: CopyRoom,
    /// Each with the time at which this process learned of it.
    files: Vec<(SetAsideFile, Instant)>,
    /// The topics of those files that are deleted.
    deleted_topics: SortedMap<TopicId, DeletionTime>,
    /// `None` while an effect is in flight.
    list_at: Option<Instant>,
    /// No listing starts earlier. From then on, a lack of space starts one ahead of `list_at`.
    settled_at: Instant,
    /// At most two for each file.
    queued: VecDeque<FileEffect<()>>,
}

/// A file that has records. Files are given up in the order of these fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    kind: CopyKind,
    is_committed: bool,
    bytes: Reverse<u64>,
    /// Its position in [`SetAsideRetention::files`].
    index: usize,
}

impl SetAsideRetention {
    /// Charges the files of earlier processes to the node's budget.
    pub(super) fn new(cx: &Context<'_>, index: u16, found: Vec<SetAsideFile>) -> Self {
        let (path, now) = (cx.setup.log_directories[usize::from(index)].path.clone(), cx.now.mono);
        let room = cx.setup.shared.copy_rooms[usize::from(index)].clone();
        cx.setup.shared.set_aside.set_room(&path, room.clone());
        for file in &found {
            cx.setup.shared.set_aside.set_size(&path, &file.name, Some(file.bytes));
        }
        let (directory, files) = (path.display(), found.len());
        if found.iter().any(SetAsideFile::is_committed) {
            tracing::warn!(%directory, files, "{FOUND}");
        } else if files > 0 {
            // An ordinary power loss can leave unconfirmed records.
            tracing::info!(%directory, files, "{FOUND}");
        }
        let identify = |file| {
            let topic_id = cx.image.and_then(|image| find_topic(image, &file));
            (SetAsideFile { topic_id, ..file }, now)
        };
        Self {
            index,
            path,
            room,
            files: found.into_iter().map(identify).collect(),
            deleted_topics: SortedMap::new(),
            list_at: Some(now),
            settled_at: now,
            queued: VecDeque::new(),
        }
    }

    /// Notes the topics that the latest image has deleted.
    pub(super) fn on_metadata(&mut self, cx: &Context<'_>, old: &Image, config: &DynamicConfig) {
        self.add_new_files(cx);
        self.find_deleted_topics(cx, |id| Some(config.delete_delay(old, &old.topic(id)?.name)));
    }

    /// Hands over the files of deleted topics, unless an effect could still change them.
    pub(super) fn take_deleted(&mut self, cx: &Context<'_>) -> Vec<(Arc<str>, DeletionTime)> {
        let mut deleted = Vec::new();
        if self.list_at.is_some() && !self.deleted_topics.is_empty() {
            let topics = std::mem::take(&mut self.deleted_topics);
            self.files.retain(|(file, _)| {
                let Some(time) = file.topic_id.and_then(|id| topics.get(&id)) else { return true };
                cx.setup.shared.set_aside.set_size(&self.path, &file.name, None);
                deleted.push((Arc::clone(&file.name), *time));
                false
            });
        }
        deleted
    }

    /// Follows each measurement of the directory's free space, and so needs no timer.
    pub(super) fn on_measured(&mut self, cx: &mut Context<'_>) {
        let (now, Some(list_at)) = (cx.now.mono, self.list_at) else { return };
        self.add_new_files(cx);
        if !self.files.is_empty()
            && self.settled_at <= now
            && (list_at <= now || !self.files_to_give_up(cx).is_empty())
        {
            self.submit(cx, FileEffect::List { token: (), directory: self.path.clone() });
        }
    }

    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        outcome: FileOutcome,
        config: &DynamicConfig,
    ) {
        let result = match outcome {
            FileOutcome::Listed(result) => result.map(|entries| {
                self.update_sizes(cx, &entries);
                // A log can finish a file after its topic was deleted.
                self.find_deleted_topics(cx, |_| Some(config.default_delete_delay()));
                self.queue_removals(cx);
            }),
            outcome => outcome.done(),
        };
        self.settled_at = cx.now.mono + FREEING_TIME;
        // The logs notice a failed disk themselves.
        if let Err(cause) = result {
            tracing::warn!(%cause, "cannot maintain the records that are set aside");
            self.settled_at = cx.now.mono + LISTING_INTERVAL;
            // The other files may still make room.
            self.queued.pop_front_if(|it| matches!(it, FileEffect::Truncate { .. }));
        }
        match self.queued.pop_front() {
            Some(effect) => self.submit(cx, effect),
            None => self.list_at = Some(cx.now.mono + LISTING_INTERVAL),
        }
    }

    fn add_new_files(&mut self, cx: &Context<'_>) {
        // A listing that is in flight may lack them.
        if self.list_at.is_some() {
            let new = cx.setup.shared.set_aside.take_new(&self.path);
            self.files.extend(new.into_iter().map(|file| (file, cx.now.mono)));
        }
    }

    /// Only a topic that this process has known counts. One that is merely missing from the
    /// metadata leaves its files, as it leaves its stray logs.
    fn find_deleted_topics(
        &mut self,
        cx: &Context<'_>,
        delay: impl Fn(TopicId) -> Option<Duration>,
    ) {
        let Some(image) = cx.image else { return };
        for id in self.files.iter().filter_map(|(file, _)| file.topic_id) {
            if image.topic(id).is_none()
                && !self.deleted_topics.contains_key(&id)
                && let Some(delay) = delay(id)
            {
                self.deleted_topics.insert(id, DeletionTime::new(cx.now, cx.expiry_guard(), delay));
            }
        }
    }

    fn update_sizes(&mut self, cx: &Context<'_>, entries: &[DirectoryEntry]) {
        self.files.retain_mut(|(file, _)| {
            let found = entries.binary_search_by(|entry| entry.name.as_str().cmp(&file.name));
            let bytes = found.ok().map(|index| entries[index].length);
            if bytes != Some(file.bytes) {
                cx.setup.shared.set_aside.set_size(&self.path, &file.name, bytes);
                file.bytes = bytes.unwrap_or(0);
            }
            bytes.is_some()
        });
    }

    fn queue_removals(&mut self, cx: &Context<'_>) {
        let remove = |path| FileEffect::Remove { token: (), path, files: Vec::new() };
        for (file, _) in self.files.iter().filter(|(file, since)| has_expired(cx, file, *since)) {
            let path = self.path.join(&*file.name);
            tracing::warn!(file = %path.display(), "removing expired records that were set aside");
            self.queued.push_back(remove(path));
        }
        // The expired files may free enough, which the next measurement shows.
        if !self.queued.is_empty() {
            return;
        }
        for Candidate { kind, bytes: Reverse(bytes), index, .. } in self.files_to_give_up(cx) {
            let path = self.path.join(&*self.files[index].0.name);
            let file = path.display();
            match kind {
                CopyKind::Replaceable => tracing::warn!(
                    %file, bytes,
                    "giving up records that were set aside: the disk is nearly full, \
                     and their partition has another in-sync replica"
                ),
                CopyKind::Last => tracing::error!(
                    %file, bytes,
                    "giving up records that were set aside: the disk is nearly full, \
                     and this may be their last copy"
                ),
            }
            self.queued.push_back(remove(path.clone()));
            // An empty file keeps the alert.
            let file = FileRef::new(path);
            self.queued.push_back(FileEffect::Truncate { token: (), file, length: 0 });
        }
    }

    fn files_to_give_up(&self, cx: &Context<'_>) -> Vec<Candidate> {
        if !self.room.needs_room(CopyKind::Replaceable) {
            return Vec::new();
        }
        let files = self.files.iter().enumerate().filter(|(_, (file, _))| file.bytes > 0);
        let candidates = files.map(|(index, (file, _))| Candidate {
            kind: kind_of(cx, file),
            is_committed: file.is_committed(),
            bytes: Reverse(file.bytes),
            index,
        });
        choose(candidates.collect(), &self.room)
    }

    fn submit(&mut self, cx: &mut Context<'_>, effect: FileEffect<()>) {
        self.list_at = None;
        cx.files.file(cx.effects, effect, |()| FileStep::SetAside(self.index));
    }
}

/// The first candidates that free what the directory lacks, except those that its reserve shelters.
fn choose(mut candidates: Vec<Candidate>, room: &CopyRoom) -> Vec<Candidate> {
    candidates.sort_unstable();
    let mut shelter_bytes = room.sheltered_bytes();
    let mut exposed = Vec::new();
    for candidate in candidates.into_iter().rev() {
        match shelter_bytes.checked_sub(candidate.bytes.0) {
            Some(left) => shelter_bytes = left,
            None => exposed.push(candidate),
        }
    }
    let mut freed_bytes = 0;
    let is_needed = |it: &Candidate| {
        let before = freed_bytes;
        freed_bytes += it.bytes.0;
        before < room.lacking_bytes(it.kind)
    };
    exposed.into_iter().rev().take_while(is_needed).collect()
}

/// A replica fetches the records behind a corrupt batch again, if another replica is in sync. The
/// records of any other truncation are those that the leader lacks.
fn kind_of(cx: &Context<'_>, file: &SetAsideFile) -> CopyKind {
    let partition = file.corrupt_log.as_ref().and_then(|log| {
        let topic = cx.image?.topic_by_name(&log.topic)?;
        topic.partition(log.partition)
    });
    match partition.is_some_and(|it| it.isr.iter().any(|node| *node != cx.setup.node)) {
        true => CopyKind::Replaceable,
        false => CopyKind::Last,
    }
}

/// The topic of a file that an earlier process has left, unless several topics match its name.
fn find_topic(image: &Image, file: &SetAsideFile) -> Option<TopicId> {
    let (name, may_be_shortened) = file.topic_name();
    if !may_be_shortened {
        return image.topic_by_name(name).map(|topic| topic.id);
    }
    let mut topics = image.topics().values().filter(|topic| topic.name.starts_with(name));
    topics.next().filter(|_| topics.next().is_none()).map(|topic| topic.id)
}

fn has_expired(cx: &Context<'_>, file: &SetAsideFile, since: Instant) -> bool {
    let retention_ms = cx.setup.config.simple.corelane_set_aside_retention_ms;
    let delay = Duration::from_millis(retention_ms.unsigned_abs());
    let time = DeletionTime { at_ms: file.truncated_ms, delay };
    time.has_expired(cx.now, cx.expiry_guard(), cx.now.mono.since(since))
}

#[cfg(test)]
mod tests {
    use commitlog::CopyKind::{Last, Replaceable};
    use commitlog::MeasuredSpace;
    use io_api::Space;

    use super::*;

    #[test]
    fn files_are_given_up_in_the_order_of_their_worth_and_only_as_far_as_needed() {
        let files = [
            (Last, true, 2),
            (Last, true, 30),
            (Last, false, 10),
            (Replaceable, true, 10),
            (Replaceable, true, 30),
        ];
        // The margin is 100 bytes.
        for (usable_bytes, sheltered_bytes, expected) in [
            (100, 0, &[][..]),
            (99, 0, &[4]),
            (50, 0, &[4, 3]),
            (40, 0, &[4, 3]),
            (30, 0, &[4, 3, 2]),
            (0, 0, &[4, 3, 2, 1]),
            (0, 12, &[4, 3, 1]),
            (0, 82, &[]),
        ] {
            let (room, space) = (CopyRoom::default(), Space { total_bytes: 800, usable_bytes });
            room.on_measured(Some(MeasuredSpace {
                space,
                reserve_bytes: 0,
                return_bytes: 0,
                sheltered_bytes,
            }));
            let candidates = (0..).zip(files).map(|(index, (kind, is_committed, bytes))| {
                Candidate { kind, is_committed, bytes: Reverse(bytes), index }
            });
            let chosen = choose(candidates.collect(), &room);
            let chosen = Vec::from_iter(chosen.iter().map(|it| it.index));
            assert_eq!(chosen, expected, "{usable_bytes} free, {sheltered_bytes} sheltered");
        }
    }
}
