//! Consumers of many partitions.

use admin_client::{ClientAdmin, SessionAdmin, Topic};
use base::Random;
use client::{Client, Fetched, requests, succeeded};
use protocol::FetchRequest;
use protocol::fetch_request::FetchPartition;

use crate::suite::testbed::Testbed;

/// The partitions of a wide request.
pub(super) const PARTITIONS: i32 = 200;
pub(super) const FETCH_VERSION: i16 = 18;

/// Returns a function that sends one request. It reads the last record of the first `busy`
/// partitions, and the others at their log end.
pub(super) fn consumer(
    testbed: &mut Testbed,
    topic: &Topic,
    busy: i32,
    has_session: bool,
) -> Result<impl FnMut() -> Result<(), String> + use<>, String> {
    let (_, ends) = testbed.cluster.await_leaders(&topic.name)?;
    let mut request = requests::fetch("", 0, 0, 1 << 20);
    let listed = &mut request.topics[0];
    let at_end = |(partition, end): (i32, &i64)| {
        let fetch_offset = end - i64::from(partition < busy);
        FetchPartition { partition, fetch_offset, ..listed.partitions[0].clone() }
    };
    (listed.topic_id, listed.partitions) = (topic.id, (0..).zip(&ends).map(at_end).collect());
    (request.min_bytes, request.max_wait_ms) = (1, 500);
    request.session_epoch = if has_session { 0 } else { -1 };
    let (mut client, mut random) = (Client::connect(testbed.nodes[0].address)?, Random::new(1));
    Ok(move || {
        // Some clients list their partitions in the order of a hash table.
        request.topics[0].partitions.sort_by_cached_key(|_| random.next_u64());
        let response = client.call_at(FETCH_VERSION, &request)?;
        succeeded("Fetch", response.error_code)?;
        if has_session {
            request.session_id = response.session_id;
            request.session_epoch += 1;
        }
        let results = Vec::from_iter(response.responses.iter().flat_map(|it| &it.partitions));
        if results.len() != ends.len() {
            return Err(format!("a Fetch response has {} partitions", results.len()));
        }
        results.into_iter().try_for_each(|result| {
            succeeded("Fetch", result.error_code)?;
            let index = result.partition_index;
            let end = ends.get(index as usize).ok_or("a Fetch response has another partition")?;
            let records = Fetched::decode(result.records.as_ref(), end - 1)?.records.len();
            if (records, result.high_watermark) != (usize::from(index < busy), *end) {
                return Err(format!("partition {index} has the wrong result: {result:?}"));
            }
            Ok(())
        })
    })
}

/// Reads every partition at its log end. Its requests list only the positions that have changed.
pub(super) struct TailingConsumer {
    client: Client,
    request: FetchRequest,
    positions: Vec<FetchPartition>,
}

impl TailingConsumer {
    pub(super) fn new(testbed: &mut Testbed, topic: &Topic) -> Result<Self, String> {
        let (_, ends) = testbed.cluster.await_leaders(&topic.name)?;
        let mut request = requests::fetch("", 0, 0, 1 << 20);
        let listed = &mut request.topics[0];
        let at_end = |(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            ..listed.partitions[0].clone()
        };
        let positions = Vec::from_iter((0..).zip(ends).map(at_end));
        (listed.topic_id, listed.partitions) = (topic.id, positions.clone());
        (request.session_epoch, request.min_bytes, request.max_wait_ms) = (0, 1, 500);
        Ok(Self { client: Client::connect(testbed.nodes[0].address)?, request, positions })
    }

    /// Sends one request, which must return one record from each of the `written` partitions.
    pub(super) fn read(&mut self, written: &[i32]) -> Result<(), String> {
        let response = self.client.call_at(FETCH_VERSION, &self.request)?;
        succeeded("Fetch", response.error_code)?;
        self.request.session_id = response.session_id;
        self.request.session_epoch += 1;
        let changed = &mut self.request.topics[0].partitions;
        changed.clear();
        for result in response.responses.iter().flat_map(|it| &it.partitions) {
            succeeded("Fetch", result.error_code)?;
            let position = self.positions.get_mut(result.partition_index as usize);
            let position = position.ok_or("a Fetch response has another partition")?;
            let records = Fetched::decode(result.records.as_ref(), position.fetch_offset)?.records;
            if records.len() == 1 && written.contains(&position.partition) {
                position.fetch_offset += 1;
                changed.push(position.clone());
            }
        }
        match changed.len() == written.len() {
            true => Ok(()),
            false => Err(format!("fetched {} of {} records", changed.len(), written.len())),
        }
    }
}
