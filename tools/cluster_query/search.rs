//! The console's search through all partitions of a topic (decision 0072).
//!
//! Each request runs one bounded step. The node keeps the positions between steps, because those of
//! thousands of partitions do not fit into a URL.

mod step;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::SystemTime;

use base::{CompactSort, SortedMap, TopicId};
use client::{Client, Result, succeeded};
use record_search::{SearchPage, SearchQuery, SearchRequest, SearchedTopic};

use self::step::{Cursor, Limits, Step};
use crate::browse::FETCH_VERSION_MAX;
use crate::logs::{READ_UNCOMMITTED, list_offsets, log_offsets, offset_of};

/// A search in progress has two. Beyond this the oldest expires.
const CURSORS_MAX: usize = 64;
/// The leaders that a step reads at the same time.
const THREADS_MAX: usize = 8;

/// Connects to the broker with this id.
type Connect<'a> = &'a (dyn Fn(i32) -> std::result::Result<Client, String> + Sync);

/// The searches that can be continued.
#[derive(Debug, Default)]
pub struct Searches(Mutex<VecDeque<Saved>>);

#[derive(Debug)]
struct Saved {
    cursor: u64,
    /// The cursor that led here. It is kept for one more step, in case the response was lost.
    parent: Option<u64>,
    search: Search,
}

#[derive(Clone, Debug)]
struct Search {
    topic: TopicId,
    query: Arc<SearchQuery>,
    cursors: SortedMap<i32, Cursor>,
}

impl Searches {
    /// Runs one step. None if the cursor has expired, or belongs to another topic.
    pub fn step(
        &self,
        topic: &SearchedTopic,
        request: &SearchRequest,
        connect: Connect<'_>,
    ) -> Option<SearchPage> {
        let (mut search, parent) = match request {
            SearchRequest::Start(query) => (Search::new(topic, query), None),
            SearchRequest::Continue(cursor) => {
                (self.resume(*cursor).filter(|it| it.topic == topic.id)?, Some(*cursor))
            }
        };
        let mut page = search.advance(topic, connect);
        if search.query.is_tail || page.pending_partitions > 0 || !page.failures.is_empty() {
            page.cursor = Some(self.save(search, parent));
        }
        Some(page)
    }

    fn resume(&self, cursor: u64) -> Option<Search> {
        let mut saved = lock(&self.0);
        let found = saved.iter().find(|it| it.cursor == cursor)?;
        let (search, parent) = (found.search.clone(), found.parent);
        saved.retain(|it| Some(it.cursor) != parent);
        Some(search)
    }

    fn save(&self, search: Search, parent: Option<u64>) -> u64 {
        let mut saved = lock(&self.0);
        // Starting at the time keeps the cursors of an earlier process invalid.
        let first = || SystemTime::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_micros() as u64);
        let cursor = saved.back().map_or_else(first, |it| it.cursor + 1);
        if saved.len() == CURSORS_MAX {
            saved.pop_front();
        }
        saved.push_back(Saved { cursor, parent, search });
        cursor
    }
}

impl Search {
    fn new(topic: &SearchedTopic, query: &Arc<SearchQuery>) -> Self {
        let all = topic.leaders.keys();
        let selected =
            all.filter(|it| query.partitions.is_empty() || query.partitions.contains(it));
        let cursors = selected.map(|index| (*index, Cursor::default())).collect();
        Self { topic: topic.id, query: Arc::clone(query), cursors }
    }

    fn advance(&mut self, topic: &SearchedTopic, connect: Connect<'_>) -> SearchPage {
        if self.query.is_tail && self.query.partitions.is_empty() {
            for index in topic.leaders.keys() {
                self.cursors.entry(*index).or_insert_with(Cursor::of_new_partition);
            }
        }
        let mut step = Step::new(&self.query, &mut self.cursors, Limits::default());
        let mut led = SortedMap::<i32, Vec<i32>>::new();
        for index in step.unfinished() {
            match topic.leaders.get(&index).copied().flatten() {
                Some(leader) => led.entry(leader).or_default().push(index),
                None => step.fail(&[index], "there is no leader"),
            }
        }
        let mut queue = Vec::from_iter(led);
        queue.compact_sort_by_key(|(_, partitions)| step.fewest_turns(partitions));
        let threads = queue.len().min(THREADS_MAX);
        let (queue, step) = (Mutex::new(VecDeque::from(queue)), Mutex::new(step));
        let next = || lock(&queue).pop_front().filter(|_| !lock(&step).is_spent());
        let work = || {
            while let Some((leader, partitions)) = next() {
                let read =
                    |mut client: Client| Ok(read(&mut client, &topic.name, &partitions, &step)?);
                if let Err(error) = connect(leader).and_then(read) {
                    lock(&step).fail(&partitions, &format!("node {leader}: {error}"));
                }
            }
        };
        thread::scope(|scope| {
            // If a thread cannot start, the others take its leaders.
            (1..threads).for_each(|_| drop(thread::Builder::new().spawn_scoped(scope, work)));
            work();
        });
        step.into_inner().expect("no holder panics").finish()
    }
}

/// Reads the partitions of one leader. Records are decoded under the lock, so a search takes at
/// most one CPU.
fn read(client: &mut Client, topic: &Arc<str>, led: &[i32], step: &Mutex<Step<'_>>) -> Result<()> {
    let ids = Vec::from_iter(led.iter().map(|index| (Arc::clone(topic), *index)));
    let logs = log_offsets(client, &ids)?;
    let start_ms = lock(step).start_to_look_up(led);
    let by_time =
        start_ms.map(|ms| list_offsets(client, &Vec::from_iter(&ids), ms, READ_UNCOMMITTED));
    let by_time = by_time.transpose()?;
    for (id, log) in logs {
        let start = by_time.as_ref().map(|offsets| offset_of(offsets, &id)).transpose();
        match log.and_then(|log| Ok((log, start?))) {
            Ok((log, start)) => lock(step).locate(id.1, log, start),
            Err(error) => lock(step).fail(&[id.1], &error.to_string()),
        }
    }
    loop {
        let Some(request) = lock(step).next_fetch(topic, led) else { return Ok(()) };
        let response = client.call_up_to(FETCH_VERSION_MAX, &request)?;
        succeeded("Fetch", response.error_code)?;
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            lock(step).on_fetched(data);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}
