//! One consumer's partitions, fetch sessions (KIP-227), requests and responses, without I/O.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use base::{CompactSort, Locked, SortedMap};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, FetchRequest, FetchResponse};

use crate::cursor::Cursor;
use crate::topics::Topics;
use crate::workload::Workload;

/// The session epochs that open a session, and that close one or use none.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

pub(crate) struct Consumer<'a> {
    workload: &'a Workload,
    topics: &'a Topics,
    /// Those of its group, by partition.
    cursors: &'a [Locked<Cursor>],
    leaders: Arc<[i32]>,
    /// The next offset of each assigned partition.
    positions: SortedMap<i32, i64>,
    /// Positions that have advanced since their last commit. Empty without a group.
    pub(crate) uncommitted: SortedMap<i32, i64>,
    /// By broker.
    sessions: SortedMap<i32, Session>,
}

#[derive(Default)]
struct Session {
    /// The assigned partitions that the broker leads.
    partitions: Vec<i32>,
    /// 0 while there is no session.
    id: i32,
    epoch: i32,
    /// The partitions that had records in the last response.
    advanced: Vec<i32>,
    /// The next request must list all partitions.
    is_outdated: bool,
    /// The broker declined to open a session.
    is_refused: bool,
    /// A response had an error, so the next request waits for new metadata.
    is_paused: bool,
    /// The times of the first and the last of the latest responses without records or errors.
    empty: Option<(Duration, Duration)>,
}

impl<'a> Consumer<'a> {
    pub(crate) fn new(
        workload: &'a Workload,
        topics: &'a Topics,
        cursors: &'a [Locked<Cursor>],
        leaders: Arc<[i32]>,
    ) -> Self {
        let (positions, uncommitted, sessions) = Default::default();
        Self { workload, topics, cursors, leaders, positions, uncommitted, sessions }
    }

    /// In ascending order.
    pub(crate) fn assigned(&self) -> impl Iterator<Item = i32> {
        self.positions.keys().copied()
    }

    /// Adds partitions, each with its committed offset or -1.
    pub(crate) fn assign(&mut self, partitions: impl Iterator<Item = (i32, i64)>) {
        for (partition, committed) in partitions {
            self.cursors[partition as usize].with(|cursor| {
                cursor.position = cursor.position.max(committed);
                let is_new = self.positions.insert(partition, cursor.position).is_none();
                cursor.owners += u32::from(is_new);
            });
        }
        self.route();
    }

    /// Revokes all partitions but these, which must be in ascending order.
    pub(crate) fn retain(&mut self, kept: &[i32]) {
        self.positions.retain(|partition, _| {
            let is_kept = kept.binary_search(partition).is_ok();
            self.cursors[*partition as usize].with(|it| it.owners -= u32::from(!is_kept));
            is_kept
        });
        self.route();
    }

    /// Takes new metadata, which also ends the pauses after errors.
    pub(crate) fn set_leaders(&mut self, leaders: &Arc<[i32]>) {
        self.sessions.values_mut().for_each(|session| session.is_paused = false);
        if !Arc::ptr_eq(&self.leaders, leaders) {
            self.leaders = Arc::clone(leaders);
            self.route();
        }
    }

    /// Makes the next request to one broker, or to each, list all its partitions.
    pub(crate) fn restart(&mut self, broker: Option<i32>) {
        for (_, session) in
            self.sessions.iter_mut().filter(|it| broker.is_none_or(|id| id == *it.0))
        {
            (session.is_outdated, session.empty) = (true, None);
        }
    }

    /// The next request to a broker. Without partitions, it closes the session.
    pub(crate) fn request(&mut self, broker: i32) -> Option<FetchRequest> {
        let session = self.sessions.get_mut(&broker).filter(|it| !it.is_paused)?;
        if session.partitions.is_empty() {
            let session_id = Some(mem::take(&mut session.id)).filter(|id| *id != 0)?;
            return Some(FetchRequest {
                session_id,
                session_epoch: FINAL_EPOCH,
                ..Default::default()
            });
        }
        let workload = self.workload;
        let mut listed = &session.advanced;
        if mem::take(&mut session.is_outdated) || session.id == 0 {
            (listed, session.epoch) = (&session.partitions, INITIAL_EPOCH);
        }
        let mut bytes = workload.partition_fetch_bytes;
        if !workload.fetch_sessions || session.is_refused {
            // Only a session rotates the partitions. Equal shares keep the first ones from filling
            // every response.
            let share = workload.fetch_max_bytes / session.partitions.len() as u32;
            bytes = share.clamp(bytes.div_ceil(16), bytes);
        }
        let topics = self.topics.nest(
            listed.iter().map(|partition| (*partition, self.positions[partition])),
            |partition, fetch_offset| FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: bytes as i32,
                ..Default::default()
            },
            |topic, partitions| FetchTopic {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions,
                ..Default::default()
            },
        );
        session.advanced.clear();
        Some(FetchRequest {
            max_wait_ms: workload.fetch_wait_ms as i32,
            min_bytes: workload.fetch_min_bytes as i32,
            max_bytes: workload.fetch_max_bytes as i32,
            isolation_level: workload.reads_committed().into(),
            session_id: session.id,
            session_epoch: if workload.fetch_sessions { session.epoch } else { FINAL_EPOCH },
            topics,
            ..Default::default()
        })
    }

    /// Calls `read` for each assigned partition without an error. Returns the error codes.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        broker: i32,
        response: &FetchResponse,
        mut read: impl FnMut(i32, &mut Cursor, &PartitionData) -> Result<(), String>,
    ) -> Result<Vec<ErrorCode>, String> {
        let session = self.sessions.entry(broker).or_default();
        let mut errors = Vec::new();
        match response.error_code {
            ErrorCode::NONE => session.is_refused = response.session_id == 0,
            // A broker may evict a session at any time.
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND | ErrorCode::INVALID_FETCH_SESSION_EPOCH => {}
            code => errors.push(code),
        }
        session.id = if response.error_code.is_error() { 0 } else { response.session_id };
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        for result in &response.responses {
            let Some(topic) = self.topics.find(&result.topic, result.topic_id) else { continue };
            for data in &result.partitions {
                let Some(partition) = topic.number(data.partition_index) else { continue };
                let Some(position) = self.positions.get_mut(&partition) else { continue };
                if data.error_code.is_error() {
                    errors.push(data.error_code);
                    continue;
                }
                *position = self.cursors[partition as usize]
                    .with(|cursor| read(partition, cursor, data).map(|()| cursor.position))?;
                if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                    session.advanced.push(partition);
                    if self.workload.groups > 0 {
                        self.uncommitted.insert(partition, *position);
                    }
                }
            }
        }
        session.advanced.compact_sort();
        session.is_paused = !errors.is_empty();
        session.is_outdated |= session.is_paused;
        // A throttled response is empty even if there are records.
        let is_empty =
            errors.is_empty() && session.advanced.is_empty() && response.throttle_time_ms <= 0;
        session.empty = is_empty.then(|| (session.empty.map_or(now, |it| it.0), now));
        Ok(errors)
    }

    /// Whether all leaders have had no new records for `length`, counted from `since` or later.
    pub(crate) fn is_quiet(&self, since: Duration, length: Duration) -> bool {
        self.sessions.values().filter(|it| !it.partitions.is_empty()).all(|session| {
            session.empty.is_some_and(|(first, last)| first.max(since) + length <= last)
        })
    }

    fn route(&mut self) {
        let mut led = SortedMap::<i32, Vec<i32>>::new();
        led.extend(self.sessions.keys().map(|broker| (*broker, Vec::new())));
        for partition in self.positions.keys() {
            led.entry(self.leaders[*partition as usize]).or_default().push(*partition);
        }
        for (broker, partitions) in led {
            let session = self.sessions.entry(broker).or_default();
            if session.partitions != partitions {
                (session.partitions, session.is_outdated, session.empty) = (partitions, true, None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::Records;
    use protocol::fetch_response::FetchableTopicResponse;

    use super::*;
    use crate::topics::tests::topics;

    /// The session id, the epoch and the partitions of the next request to broker 1.
    fn next(consumer: &mut Consumer<'_>) -> (i32, i32, Vec<i32>) {
        let request = consumer.request(1).unwrap();
        let listed = request.topics.iter().flat_map(|it| &it.partitions).map(|it| it.partition);
        (request.session_id, request.session_epoch, listed.collect())
    }

    /// Responds in session 9 with records for partition 1.
    fn respond(consumer: &mut Consumer<'_>, error_code: ErrorCode) {
        let records = Some(Records::Bytes(vec![0].into()));
        let partitions = vec![PartitionData { partition_index: 1, records, ..Default::default() }];
        let topic = FetchableTopicResponse { topic: "t0".into(), partitions, ..Default::default() };
        let response = FetchResponse {
            error_code,
            session_id: 9,
            responses: vec![topic],
            ..Default::default()
        };
        assert_eq!(consumer.receive(Duration::ZERO, 1, &response, |_, _, _| Ok(())), Ok(vec![]));
    }

    #[test]
    fn throttled_responses_do_not_show_the_end_of_the_records() {
        let (workload, topics, cursors) = (Workload::default(), topics(&[1]), [Locked::default()]);
        let mut consumer = Consumer::new(&workload, &topics, &cursors, [1].into());
        consumer.assign([(0, -1)].into_iter());
        for throttle_time_ms in [900, 0] {
            let response = FetchResponse { throttle_time_ms, ..Default::default() };
            consumer.receive(Duration::ZERO, 1, &response, |_, _, _| Ok(())).unwrap();
            assert_eq!(consumer.is_quiet(Duration::ZERO, Duration::ZERO), throttle_time_ms == 0);
        }
    }

    #[test]
    fn a_session_lists_only_changes_and_survives_eviction_and_new_leaders() {
        let (workload, topics, cursors) = (Workload::default(), topics(&[3]), [(); 3]);
        let cursors = cursors.map(|()| Locked::default());
        let mut consumer = Consumer::new(&workload, &topics, &cursors, [1, 1, 2].into());
        consumer.assign((0..3).map(|partition| (partition, -1)));
        assert_eq!(next(&mut consumer), (0, 0, vec![0, 1]));
        respond(&mut consumer, ErrorCode::NONE);
        assert_eq!(next(&mut consumer), (9, 1, vec![1]));
        respond(&mut consumer, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!(next(&mut consumer), (0, 0, vec![0, 1]));
        consumer.set_leaders(&[1, 2, 1].into());
        respond(&mut consumer, ErrorCode::NONE);
        assert_eq!(next(&mut consumer), (9, 0, vec![0, 2]));
        consumer.retain(&[]);
        assert_eq!(next(&mut consumer), (9, -1, vec![]));
        assert!(consumer.request(1).is_none());
    }
}
