//! A share session for partition 0 of the topic, on node 0.

use base::Offset;
use protocol::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use protocol::share_fetch_request::{FetchPartition, FetchTopic};
use protocol::{ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse, Str};
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Configs, Connection};

use super::members::{Kind, Member};
use super::{GROUP, TOPIC, single};

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;
const VERSION: i16 = 2;

#[derive(Debug)]
pub(super) struct ShareConsumer {
    pub(super) connection: Connection,
    id: Str,
    epoch: i32,
}

impl ShareConsumer {
    /// Its first fetch opens the session.
    pub(super) fn new(cluster: &mut Cluster, id: &str) -> Self {
        Self { connection: cluster.connect(0), id: id.into(), epoch: 0 }
    }

    /// A consumer that has fetched once, and found nothing to acquire.
    pub(super) fn started(cluster: &mut Cluster, id: &str) -> Self {
        let mut consumer = Self::new(cluster, id);
        assert_eq!(consumer.fetch(cluster), [0; 0]);
        consumer
    }

    /// The offsets that it acquires.
    #[track_caller]
    pub(super) fn fetch(&mut self, cluster: &mut Cluster) -> Vec<i64> {
        let response = self.try_fetch(cluster);
        assert_eq!(response.error_code, ErrorCode::NONE);
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        assert!(partitions.clone().all(|it| it.error_code == ErrorCode::NONE), "{response:?}");
        let ranges = partitions.flat_map(|it| &it.acquired_records);
        ranges.flat_map(|it| it.first_offset..=it.last_offset).collect()
    }

    pub(super) fn try_fetch(&mut self, cluster: &mut Cluster) -> ShareFetchResponse {
        let topic_id = cluster.image().topic_id(TOPIC).expect("the topic exists");
        let partitions = vec![FetchPartition::default()];
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: 100,
            min_bytes: 1,
            max_records: 100_000,
            batch_size: 100_000,
            topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        let pending = cluster.send(self.connection, VERSION, &request);
        let response = cluster.receive(pending).expect("the connection stays open");
        self.epoch += i32::from(response.error_code == ErrorCode::NONE);
        response
    }

    pub(super) fn acknowledge(
        &mut self,
        cluster: &mut Cluster,
        offset: i64,
        kind: i8,
    ) -> ErrorCode {
        let topic_id = cluster.image().topic_id(TOPIC).expect("the topic exists");
        let acknowledgement_batches = vec![AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        }];
        let partitions =
            vec![AcknowledgePartition { acknowledgement_batches, ..Default::default() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: kind == RENEW,
            topics: vec![AcknowledgeTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        let pending = cluster.send(self.connection, VERSION, &request);
        let response = cluster.receive(pending).expect("the connection stays open");
        assert_eq!(response.error_code, ErrorCode::NONE);
        self.epoch += 1;
        response.responses[0].partitions[0].error_code
    }
}

/// One broker with a share group whose partitions are initialized.
pub(super) fn with_share_group(configs: Configs<'_>) -> Cluster {
    let mut cluster = single(configs);
    Member::assigned(&mut cluster, Kind::Share, GROUP);
    cluster
}

/// Writes one batch, and returns its first offset.
pub(super) fn write_records(cluster: &mut Cluster, count: usize) -> i64 {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    let (timestamp, key, value) = (cluster.wall_ms(0), Some(&b"key"[..]), Some(&b"value"[..]));
    (0..count).for_each(|_| builder.append(&NewRecord { timestamp, key, value, headers: &[] }));
    let response = cluster.produce(TOPIC, &builder.build());
    assert_eq!(response.error_code, ErrorCode::NONE);
    response.base_offset
}
