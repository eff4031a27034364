//! Builds the response to ShareFetch or ShareAcknowledge.

use base::SortedMap;
use broker_services::share::GroupSettings;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::leader_hints;
use broker_shard::handlers::stages::next_stage;
use io_api::Part;
use network::TopicAccess;
use protocol::{
    ErrorCode, Records, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse, Str, share_acknowledge_response as acknowledge,
    share_fetch_response as fetch,
};
use shard_messages::{AcknowledgeFailure, PartitionKey, ShareRecords};
use share_partition::{AcknowledgeError, AcquiredRecords};
use telemetry::TopicCounters;

#[derive(Debug)]
pub(super) struct Response {
    is_fetch: bool,
    rows: SortedMap<PartitionKey, Row>,
}

#[derive(Debug, Default)]
struct Row {
    fetched: Option<Result<ShareRecords, ErrorCode>>,
    unconfirmed: Option<AcknowledgeFailure>,
}

impl Response {
    /// It has the partitions that the request lists, and others only with records or an error.
    pub(super) fn to_fetch(listed: impl Iterator<Item = PartitionKey>) -> Self {
        Self {
            is_fetch: true,
            rows: listed.map(|key| (key, Row::default())).collect::<SortedMap<_, _>>(),
        }
    }

    pub(super) fn to_acknowledge() -> Self {
        Self { is_fetch: false, rows: SortedMap::new() }
    }

    pub(super) fn add_fetched(&mut self, key: PartitionKey, it: Result<ShareRecords, ErrorCode>) {
        self.rows.entry(key).or_default().fetched = Some(it);
    }

    pub(super) fn add_acknowledged(
        &mut self,
        key: PartitionKey,
        it: Result<(), AcknowledgeFailure>,
    ) {
        self.rows.entry(key).or_default().unconfirmed = it.err();
    }

    pub(super) fn send(self, exchange: &mut Exchange<'_>, group: &str) {
        let settings =
            GroupSettings::read(&exchange.cx.setup.config.simple, exchange.cx.image, group);
        let lock_ms = i32::try_from(settings.limits.lock_duration.as_millis()).unwrap_or(i32::MAX);
        next_stage(exchange, self.rows.len(), move |exchange| {
            self.count_failures(exchange);
            if self.is_fetch {
                self.send_fetch(exchange, lock_ms);
            } else {
                self.send_acknowledge(exchange, lock_ms);
            }
        });
    }

    fn count_failures(&self, exchange: &mut Exchange<'_>) {
        let topics = |has_failed: fn(&Row) -> bool| {
            self.rows.iter().filter(move |(_, row)| has_failed(row)).map(|(key, _)| key.topic)
        };
        let none = TopicCounters::default();
        let counters = TopicCounters { failed_share_fetch_requests: 1, ..none };
        exchange.count_per_topic(topics(|row| matches!(row.fetched, Some(Err(_)))), counters);
        let counters = TopicCounters { failed_share_acknowledgement_requests: 1, ..none };
        exchange.count_per_topic(topics(|row| row.unconfirmed.is_some()), counters);
    }

    fn send_fetch(self, exchange: &mut Exchange<'_>, acquisition_lock_timeout_ms: i32) {
        let mut body = ShareFetchResponse { acquisition_lock_timeout_ms, ..Default::default() };
        let (mut gaps, partitions) = (Vec::new(), self.rows.len());
        for (key, row) in self.rows {
            let data = fetch_data(key, row, &mut gaps);
            if let Some(Records::External { length, .. }) = data.records {
                let counters = TopicCounters { bytes_out: length.into(), ..Default::default() };
                exchange.count_traffic("", key.topic, counters);
                exchange.count_topic(key.topic, TopicAccess::Read, length.into());
            }
            match body.responses.last_mut().filter(|topic| topic.topic_id == key.topic) {
                Some(topic) => topic.partitions.push(data),
                None => body.responses.push(fetch::ShareFetchableTopicResponse {
                    topic_id: key.topic,
                    partitions: vec![data],
                    ..Default::default()
                }),
            }
        }
        leader_hints::add_to_share_fetch(exchange, &mut body);
        let respond =
            move |it: &mut Exchange<'_>| it.respond_with_gaps::<ShareFetchRequest>(body, gaps);
        next_stage(exchange, partitions, respond);
    }

    fn send_acknowledge(self, exchange: &mut Exchange<'_>, acquisition_lock_timeout_ms: i32) {
        let mut body =
            ShareAcknowledgeResponse { acquisition_lock_timeout_ms, ..Default::default() };
        for (key, row) in self.rows {
            let (error_code, error_message) = error_of(row.unconfirmed);
            let data = acknowledge::PartitionData {
                partition_index: key.partition.0,
                error_code,
                error_message,
                ..Default::default()
            };
            match body.responses.last_mut().filter(|topic| topic.topic_id == key.topic) {
                Some(topic) => topic.partitions.push(data),
                None => body.responses.push(acknowledge::ShareAcknowledgeTopicResponse {
                    topic_id: key.topic,
                    partitions: vec![data],
                    ..Default::default()
                }),
            }
        }
        leader_hints::add_to_share_acknowledge(exchange, &mut body);
        exchange.respond::<ShareAcknowledgeRequest>(body);
    }
}

fn fetch_data(key: PartitionKey, row: Row, gaps: &mut Vec<Vec<Part>>) -> fetch::PartitionData {
    let (acknowledge_error_code, acknowledge_error_message) = error_of(row.unconfirmed);
    let mut data = fetch::PartitionData {
        partition_index: key.partition.0,
        acknowledge_error_code,
        acknowledge_error_message,
        records: Some(Records::Bytes(bytes::Bytes::new())),
        ..Default::default()
    };
    match row.fetched {
        Some(Ok(ShareRecords { acquired, parts })) => {
            let length = parts.iter().map(Part::len).sum::<usize>();
            let length = u32::try_from(length).expect("MaxBytes and batches are below 2 GB");
            let slot = u32::try_from(gaps.len()).expect("a session has fewer partitions");
            gaps.push(parts);
            data.records = Some(Records::External { length, slot });
            data.acquired_records = acquired.into_iter().map(acquired_records).collect();
        }
        Some(Err(code)) => data.error_code = code,
        None => {}
    }
    data
}

fn acquired_records(range: AcquiredRecords) -> fetch::AcquiredRecords {
    fetch::AcquiredRecords {
        first_offset: range.first.0,
        last_offset: range.last.0,
        delivery_count: range.delivery_count,
        ..Default::default()
    }
}

fn error_of(failure: Option<AcknowledgeFailure>) -> (ErrorCode, Option<Str>) {
    let error = match failure {
        None => return (ErrorCode::NONE, None),
        Some(AcknowledgeFailure::Error(code)) => return (code, None),
        Some(AcknowledgeFailure::Refused(error)) => error,
    };
    let (request, state) = (ErrorCode::INVALID_REQUEST, ErrorCode::INVALID_RECORD_STATE);
    let (code, message) = match error {
        AcknowledgeError::InvalidOffsets => (request, "The offsets must ascend without overlap."),
        AcknowledgeError::InvalidTypes => {
            (request, "A batch needs one known acknowledge type, or one for each offset.")
        }
        AcknowledgeError::UndeclaredRenewal => (request, "Renewing a lock needs IsRenewAck."),
        AcknowledgeError::NeverDelivered => (request, "An offset has not been delivered yet."),
        AcknowledgeError::NotAcquired => (state, "This member holds no lock on a record."),
        AcknowledgeError::RenewalDisabled => {
            (state, "The group has share.renew.acknowledge.enable=false.")
        }
    };
    (code, Some(protocol::static_str(message)))
}
