//! Records and offsets of the partitions that one broker leads.

use bytes::{Buf, Bytes};
use protocol::{ApiKey, ErrorCode, Records};
use records::{Batch, BatchError, RecordHeader};

use crate::connection::Client;
use crate::error::{Error, Result, single, succeeded};
use crate::requests::{self, version_max};

const FETCH_BYTES_MAX: i32 = 4 << 20;
/// The largest accepted record after decompression.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// A fetched record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The offset in the partition.
    pub offset: i64,
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The key, if any.
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// Pairs of key and value, in order.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// The records of one partition in one Fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// Omits control records. Includes the records of open and aborted transactions.
    pub records: Vec<Record>,
    /// The offset for the next fetch.
    pub next_offset: i64,
}

impl Fetched {
    /// Decodes the records from `fetch_offset` on and verifies their checksums. Ignores a partial
    /// batch at the end.
    pub fn decode(records: Option<&Records>, fetch_offset: i64) -> Result<Self> {
        let mut fetched = Self { records: Vec::new(), next_offset: fetch_offset };
        if let Some(Records::Bytes(batches)) = records {
            fetched.append(batches.clone()).map_err(|it| Error::decode(it).context("Fetch"))?;
        }
        Ok(fetched)
    }

    fn append(&mut self, mut batches: Bytes) -> std::result::Result<(), BatchError> {
        let fetch_offset = self.next_offset;
        let header = |it: RecordHeader<'_>| (it.key.to_vec(), it.value.map(<[u8]>::to_vec));
        while let Some(batch) = Batch::read(&batches)? {
            batches.advance(batch.size());
            batch.check_crc()?;
            self.next_offset = self.next_offset.max(batch.header().next_offset().0);
            if batch.header().is_control() {
                continue;
            }
            let mut reader = batch.records(RECORD_BYTES_MAX)?;
            while let Some(record) = reader.next_record()? {
                if record.offset.0 >= fetch_offset {
                    self.records.push(Record {
                        offset: record.offset.0,
                        timestamp: record.timestamp,
                        key: record.key.map(<[u8]>::to_vec),
                        value: record.value.map(<[u8]>::to_vec),
                        headers: record.headers.map(header).collect(),
                    });
                }
            }
        }
        Ok(())
    }
}

impl Client {
    /// Appends an encoded batch with `acks=all`. Returns its base offset.
    pub fn produce(&mut self, topic: &str, partition: i32, batch: Bytes) -> Result<i64> {
        const API: &str = "Produce";
        let request = requests::produce(topic, partition, -1, batch);
        let response = self.call_up_to(version_max(ApiKey::Produce), &request)?;
        let result = single(single(response.responses)?.partition_responses)?;
        match result.error_code {
            ErrorCode::NONE => Ok(result.base_offset),
            code => Err(Error::kafka(code, result.error_message.as_ref()).context(API)),
        }
    }

    /// Reads records from `offset` on, without waiting for new ones.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> Result<Fetched> {
        const API: &str = "Fetch";
        let request = requests::fetch(topic, partition, offset, FETCH_BYTES_MAX);
        let response = self.call_up_to(version_max(ApiKey::Fetch), &request)?;
        succeeded(API, response.error_code)?;
        let result = single(single(response.responses)?.partitions)?;
        succeeded(API, result.error_code)?;
        Fetched::decode(result.records.as_ref(), offset)
    }

    /// The offset for a timestamp, [`requests::LATEST`] or [`requests::EARLIEST`].
    pub fn list_offset(&mut self, topic: &str, partition: i32, timestamp: i64) -> Result<i64> {
        single(self.list_offsets(topic, &[partition], timestamp)?)
    }

    /// The offsets of several partitions for a timestamp, in ascending partition order.
    pub fn list_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<Vec<i64>> {
        let response = self.call(&requests::list_offsets(topic, partitions, timestamp))?;
        let mut offsets = Vec::new();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            succeeded("ListOffsets", partition.error_code)?;
            offsets.push((partition.partition_index, partition.offset));
        }
        offsets.sort_unstable();
        Ok(offsets.into_iter().map(|(_, offset)| offset).collect())
    }
}
