//! One consumer's positions, requests and responses, without I/O.

use std::time::Duration;

use base::SortedMap;
use bytes::Bytes;
use client::Topic;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::{ErrorCode, FetchRequest, FetchResponse, Records};
use records::{BatchError, Batches};

/// Also bounds how long a partition that changes leader waits to be included in a request.
pub(crate) const FETCH_WAIT: Duration = Duration::from_millis(100);
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 32 << 20;

pub(crate) struct Consumer {
    /// The next offset of each assigned partition.
    positions: SortedMap<i32, i64>,
}

impl Consumer {
    pub(crate) fn new(positions: SortedMap<i32, i64>) -> Self {
        Self { positions }
    }

    /// A request for the assigned partitions that a broker `leads`, if there are any.
    pub(crate) fn request(
        &self,
        topic: &Topic,
        leads: impl Fn(i32) -> bool,
    ) -> Option<FetchRequest> {
        let led: Vec<_> = self.positions.iter().filter(|(index, _)| leads(**index)).collect();
        // Equal shares keep the first partitions from filling every response.
        let share = RESPONSE_BYTES_MAX.checked_div(led.len() as i32)?;
        let partitions = led.into_iter().map(|(&partition, &fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: share.clamp(PARTITION_BYTES_MAX / 16, PARTITION_BYTES_MAX),
            ..Default::default()
        });
        let topic = FetchTopic {
            topic: topic.name.as_str().into(),
            topic_id: topic.id,
            partitions: partitions.collect(),
            ..Default::default()
        };
        Some(FetchRequest {
            max_wait_ms: FETCH_WAIT.as_millis() as i32,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES_MAX,
            topics: vec![topic],
            ..Default::default()
        })
    }

    /// Delivers the value of each new record. Returns the response's error codes.
    pub(crate) fn receive(
        &mut self,
        response: FetchResponse,
        mut deliver: impl FnMut(&[u8]),
    ) -> Result<Vec<ErrorCode>, String> {
        let mut errors = vec![response.error_code];
        for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            errors.push(partition.error_code);
            let index = partition.partition_index;
            if let Some(Records::Bytes(bytes)) = partition.records
                && let Some(position) = self.positions.get_mut(&index)
            {
                read(bytes, position, &mut deliver)
                    .map_err(|error| format!("invalid batch in partition {index}: {error}"))?;
            }
        }
        errors.retain(|code| *code != ErrorCode::NONE);
        Ok(errors)
    }

    pub(crate) fn has_reached(&self, end_offset: impl Fn(i32) -> i64) -> bool {
        self.positions.iter().all(|(partition, position)| *position >= end_offset(*partition))
    }
}

fn read(
    bytes: Bytes,
    position: &mut i64,
    deliver: &mut impl FnMut(&[u8]),
) -> Result<(), BatchError> {
    for batch in Batches::new(bytes) {
        let batch = batch?;
        batch.check_crc()?;
        let mut records = batch.records(RESPONSE_BYTES_MAX as usize)?;
        while let Some(record) = records.next_record()? {
            if record.offset.0 >= *position {
                deliver(record.value.unwrap_or_default());
            }
        }
        *position = batch.header().next_offset().0.max(*position);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::Payload;

    #[test]
    fn records_count_once_and_only_in_their_own_step() {
        let times = [1, 2, 3].map(Duration::from_micros);
        let mut payload = Payload::new(7, 16, records::Codec::None);
        let batch = payload.batch(&times, None);
        // The old and the new leader both respond, and the last batch is truncated.
        let bytes = Bytes::from([&batch[..], &batch[..], &batch[..70]].concat());
        let (mut position, mut values) = (1, Vec::new());
        read(bytes, &mut position, &mut |value| values.push(value.to_vec())).unwrap();
        let found: Vec<_> = values.iter().filter_map(|value| payload.scheduled(value)).collect();
        assert_eq!((&found[..], position), (&times[1..], 3));
        assert_eq!(Payload::new(8, 16, records::Codec::None).scheduled(&values[0]), None);
    }
}
