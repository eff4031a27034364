//! Incremental fetch sessions (KIP-227): requests and responses list only changed partitions.

use std::collections::BTreeMap;

use base::Random;
use bytes::Bytes;
use protocol::fetch_request::ForgottenTopic;
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, FetchRequest, Records};

use super::fetch::{Next, classify_partition, fetch_topics};
use super::{ClientState, decode_response, frame, sample_partitions, tolerate};
use crate::checkers::watermark::Floor;
use crate::history::History;
use crate::ids::{Incarnation, PowerCycle, TopicPartition};
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

/// The last version that names topics by name.
const LAST_BY_NAME: i16 = 12;
const PARTITION_BYTES_MAX: i32 = 1 << 20;

/// The client's state of a session.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    id: i32,
    epoch: i32,
    /// The connection that created the session. Another may reach a shard that does not know it.
    connection: u64,
    version: i16,
    partitions: BTreeMap<TopicPartition, SessionPartition>,
}

#[derive(Clone, Copy, Debug)]
struct SessionPartition {
    incarnation: Incarnation,
    offset: i64,
    /// The last fetch offset sent to the broker.
    sent_offset: i64,
    /// The last high watermark received from the broker.
    high_watermark: i64,
    /// Whether the next request resets the offset to the log start offset.
    needs_reset: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct FetchSession {
    version: i16,
    cycle: PowerCycle,
    connection: u64,
    is_full: bool,
    requested: Vec<(TopicPartition, i64, Floor)>,
    request: FetchRequest,
}

impl FetchSession {
    /// Continues or opens the client's session. `None` if there is no partition to read.
    pub(crate) fn sample(
        random: &mut Random,
        history: &History,
        state: &mut ClientState,
        connection: u64,
    ) -> Option<Self> {
        let is_current = |(tp, cached): (&TopicPartition, &SessionPartition)| {
            let topic = &history.topics[tp.0];
            topic.incarnation == cached.incarnation && topic.exists && !topic.is_deleting
        };
        let old = state.session.take();
        let old = old.filter(|it| it.partitions.iter().all(is_current) && !random.chance(3));
        let mut fetch = match old {
            Some(mut session) => {
                let forgotten = session.partitions.keys().next().copied();
                let forgotten = forgotten.filter(|_| session.partitions.len() > 1);
                let forgotten = forgotten.filter(|_| random.chance(5));
                if let Some(tp) = forgotten {
                    session.partitions.remove(&tp);
                }
                Self::next_request(history, state, session, connection, forgotten)
            }
            None => {
                let (tps, naming) = sample_partitions(random, history, 6);
                if tps.is_empty() {
                    return None;
                }
                let version = naming.version(random, 7..=18, LAST_BY_NAME);
                Self::begin(history, state, &tps, version, connection)
            }
        };
        fetch.request.max_wait_ms = [0, 10, 100, 500][random.below(4) as usize];
        fetch.request.max_bytes = [10_000, 1 << 20][random.below(2) as usize];
        Some(fetch)
    }

    /// The next request of an auditor's session about these partitions.
    pub(crate) fn next(
        history: &History,
        state: &mut ClientState,
        tps: &[TopicPartition],
        connection: u64,
    ) -> Self {
        match state.session.take() {
            Some(session) => Self::next_request(history, state, session, connection, None),
            None => Self::begin(history, state, tps, LAST_BY_NAME, connection),
        }
    }

    fn begin(
        history: &History,
        state: &mut ClientState,
        tps: &[TopicPartition],
        version: i16,
        connection: u64,
    ) -> Self {
        let partitions = tps.iter().map(|&tp| {
            let topic = &history.topics[tp.0];
            let offset = topic.partitions[tp.1].start;
            let incarnation = topic.incarnation;
            let cached = SessionPartition {
                incarnation,
                offset,
                sent_offset: -1,
                high_watermark: -1,
                needs_reset: false,
            };
            (tp, cached)
        });
        let partitions = partitions.collect();
        let session = Session { id: 0, epoch: 0, connection, version, partitions };
        Self::next_request(history, state, session, connection, None)
    }

    fn next_request(
        history: &History,
        state: &mut ClientState,
        mut session: Session,
        connection: u64,
        forgotten: Option<TopicPartition>,
    ) -> Self {
        for (&(topic, partition), cached) in &mut session.partitions {
            if std::mem::take(&mut cached.needs_reset) {
                cached.offset = history.topics[topic].partitions[partition].start;
            }
        }
        let requested = session.partitions.iter().map(|(&tp, cached)| {
            (tp, cached.offset, Floor::of(&history.topics[tp.0].partitions[tp.1]))
        });
        let requested: Vec<(TopicPartition, i64, Floor)> = requested.collect();
        let changed = session.partitions.iter_mut().filter(|(_, it)| it.offset != it.sent_offset);
        let changed = changed.map(|(&tp, cached)| {
            cached.sent_offset = cached.offset;
            (tp, cached.offset)
        });
        let topics = fetch_topics(history, changed.collect(), PARTITION_BYTES_MAX);
        let forgotten = forgotten.map(|(topic, partition)| ForgottenTopic {
            topic: history.topics[topic].name.as_str().into(),
            topic_id: history.topics[topic].id.unwrap_or_default(),
            partitions: vec![partition as i32],
            ..ForgottenTopic::default()
        });
        let request = FetchRequest {
            min_bytes: 1,
            session_id: session.id,
            session_epoch: session.epoch,
            topics,
            forgotten_topics_data: forgotten.into_iter().collect(),
            ..FetchRequest::default()
        };
        let is_full = session.epoch == 0;
        let (version, cycle) = (session.version, history.cycle);
        state.session = Some(session);
        state.session_in_flight = true;
        Self { version, cycle, connection, is_full, requested, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Listed partitions must match the history, and omitted ones must be unchanged.
    pub(crate) fn classify(
        &self,
        bytes: &Bytes,
        history: &mut History,
        state: &mut ClientState,
    ) -> Result<(), Violation> {
        state.session_in_flight = false;
        let Some(mut session) = state.session.take() else {
            return Err(Violation("a response for an unknown fetch session".to_owned()));
        };
        let mut response = decode_response::<FetchRequest>(bytes, self.version)?;
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND => {
                return ensure(session.connection != self.connection, || {
                    format!("session {} was lost on the connection that created it", session.id)
                });
            }
            code => return tolerate(history, "Fetch in a session", code),
        }
        history.counts.session_fetches += 1;
        if history.planted == Some(PlantedFault::SessionOmitsPartition) && !self.is_full {
            let partitions = response.responses.iter_mut().flat_map(|one| &mut one.partitions);
            partitions.filter(|data| has_records(data)).for_each(|data| data.partition_index = -1);
        }
        let mut remaining = self.requested.clone();
        for topic in &response.responses {
            let by_id = self.version > LAST_BY_NAME;
            let index = history.by_name_or_id(by_id, &topic.topic, topic.topic_id);
            for data in topic.partitions.iter().filter(|data| data.partition_index >= 0) {
                let tp = index.map(|topic| (topic, data.partition_index as usize));
                let requested = remaining.iter().position(|(requested, ..)| Some(*requested) == tp);
                let Some(requested) = requested else {
                    return Err(Violation(format!("{data:?} is not in the session")));
                };
                let (tp, offset, floor) = remaining.swap_remove(requested);
                let next =
                    classify_partition(self.version, self.cycle, data, history, tp, offset, floor)?;
                let Some(cached) = session.partitions.get_mut(&tp) else { continue };
                cached.high_watermark =
                    if data.error_code.is_error() { -1 } else { data.high_watermark };
                match next {
                    Next::Offset(next) => cached.offset = next,
                    Next::Reset => cached.needs_reset = true,
                    Next::Unchanged => {}
                }
            }
        }
        self.check_omitted(history, &session, &remaining)?;
        if response.session_id != 0 {
            session.id = response.session_id;
            session.epoch += 1;
            state.session = Some(session);
        }
        Ok(())
    }

    /// The client must already have the high watermark of each omitted partition.
    fn check_omitted(
        &self,
        history: &mut History,
        session: &Session,
        remaining: &[(TopicPartition, i64, Floor)],
    ) -> Result<(), Violation> {
        ensure(remaining.is_empty() || !self.is_full, || {
            format!("a full fetch omits {remaining:?}")
        })?;
        for (tp, _, floor) in remaining {
            let name = history.name(*tp);
            let partition = history.partition(*tp);
            if floor.may_be_recreated(partition) {
                continue;
            }
            let high_watermark =
                session.partitions.get(tp).map_or(-1, |cached| cached.high_watermark);
            let end = floor.end(partition).unwrap_or(0);
            ensure(high_watermark >= end, || {
                format!("a session omits {name}, which grew from {high_watermark} to {end}")
            })?;
        }
        Ok(())
    }
}

fn has_records(data: &PartitionData) -> bool {
    matches!(&data.records, Some(Records::Bytes(bytes)) if !bytes.is_empty())
}
