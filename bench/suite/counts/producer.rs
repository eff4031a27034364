//! An idempotent producer whose batches have one record by default.

use std::time::{SystemTime, UNIX_EPOCH};

use admin_client::{ClientAdmin, SessionAdmin, Topic};
use base::{Offset, ProducerEpoch, ProducerId};
use client::{Client, requests, succeeded};
use protocol::produce_request::PartitionProduceData;
use protocol::{InitProducerIdRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};

use crate::cluster::retry;
use crate::suite::testbed::Testbed;

const PRODUCE_VERSION: i16 = 13;

pub(super) struct Producer {
    client: Client,
    topic: Topic,
    identity: (ProducerId, ProducerEpoch),
    value: Vec<u8>,
    compression: Compression,
    batch_records: i32,
    /// By partition: the offset of its first record, and its next sequence.
    positions: Vec<(i64, i32)>,
}

impl Producer {
    pub(super) fn new(testbed: &mut Testbed, topic: Topic, bytes: usize) -> Result<Self, String> {
        let mut client = Client::connect(testbed.nodes[0].address)?;
        let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let identity = retry(|| {
            let response = client.call(&init)?;
            succeeded("InitProducerId", response.error_code)?;
            Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
        })?;
        let (_, ends) = testbed.cluster.await_leaders(&topic.name)?;
        let positions = ends.into_iter().map(|end| (end, 0)).collect();
        let (value, compression) = (vec![0; bytes], Compression::None);
        Ok(Self { client, topic, identity, value, compression, batch_records: 1, positions })
    }

    pub(super) fn with_batches(self, compression: Compression, batch_records: i32) -> Self {
        Self { compression, batch_records, ..self }
    }

    /// Sends one request with a batch for each of these partitions, and checks their offsets.
    pub(super) fn send(&mut self, partitions: &[i32]) -> Result<(), String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970");
        let (timestamp, (id, epoch)) = (now.as_millis() as i64, self.identity);
        let data_of = |&index: &i32| {
            let (_, sequence) = self.positions[index as usize];
            let mut batch =
                BatchBuilder::new(Offset(0), self.compression).producer(id, epoch, sequence);
            let record = NewRecord { timestamp, value: Some(&self.value), ..Default::default() };
            (0..self.batch_records).for_each(|_| batch.append(&record));
            let records = Some(Records::Bytes(batch.build().bytes().clone()));
            PartitionProduceData { index, records, ..Default::default() }
        };
        let mut request = requests::produce("", 0, -1, bytes::Bytes::new());
        let data = &mut request.topic_data[0];
        (data.topic_id, data.partition_data) =
            (self.topic.id, partitions.iter().map(data_of).collect());
        let response = self.client.call_at(PRODUCE_VERSION, &request)?;
        let mut results = response.responses.iter().flat_map(|it| &it.partition_responses);
        for &index in partitions {
            let (first_offset, sequence) = &mut self.positions[index as usize];
            let result = results.next().ok_or("a Produce response omits a partition")?;
            succeeded("Produce", result.error_code)?;
            if result.base_offset != *first_offset + i64::from(*sequence) {
                return Err(format!("record {sequence} got the offset {}", result.base_offset));
            }
            *sequence += self.batch_records;
        }
        Ok(())
    }
}
