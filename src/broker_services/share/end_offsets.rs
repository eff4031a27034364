//! Asks other brokers for the high watermarks from which the lag of share partitions is computed.

use base::{Duration, LeaderEpoch, NodeId, Offset, PartitionIndex, Set, SortedMap, SortedSet};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient, RequestId};
use broker_replicas::mail::Requester;
use broker_replicas::replication::list_offsets_request;
use protocol::{ErrorCode, ListOffsetsRequest, Str};
use shard_messages::{RemotePartition, Reply};

/// The ListOffsets timestamp that asks for the high watermark.
pub const LATEST: i64 = -1;
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Lookup {
    requester: Requester,
    partitions: Vec<RemotePartition>,
    requests: Set<RequestId>,
    found: SortedMap<(Str, i32), Result<Offset, ErrorCode>>,
}

/// The lookups in progress. Each belongs to a pending request of this shard, which bounds them.
#[derive(Debug, Default)]
pub struct EndOffsets {
    lookups: Vec<Lookup>,
}

impl EndOffsets {
    /// Sends one ListOffsets to each broker. `partitions` is not empty.
    pub fn handle(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        requester: Requester,
        partitions: Vec<RemotePartition>,
    ) {
        let mut by_broker: SortedMap<NodeId, SortedMap<Str, SortedSet<i32>>> = SortedMap::new();
        for RemotePartition { broker, topic, index } in &partitions {
            by_broker.entry(*broker).or_default().entry(topic.clone()).or_default().insert(*index);
        }
        let requests = by_broker.into_iter().map(|(broker, topics)| {
            client.send(cx, Channel::EndOffsets, broker, request(topics), TIMEOUT)
        });
        let requests = requests.collect();
        self.lookups.push(Lookup { requester, partitions, requests, found: SortedMap::new() });
    }

    pub fn process_responses(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        while let Some(completion) = client.poll(Channel::EndOffsets) {
            let index = self.lookups.iter_mut().position(|it| it.requests.remove(&completion.id));
            let index = index.expect("a request completes exactly once");
            let lookup = &mut self.lookups[index];
            let response =
                completion.result.ok().and_then(|it| it.decode::<ListOffsetsRequest>().ok());
            for topic in response.into_iter().flat_map(|it| it.topics) {
                for it in topic.partitions {
                    let result = if it.error_code.is_error() {
                        Err(it.error_code)
                    } else {
                        Ok(Offset(it.offset))
                    };
                    lookup.found.insert((topic.name.clone(), it.partition_index), result);
                }
            }
            if lookup.requests.is_empty() {
                let Lookup { requester, partitions, found, .. } = self.lookups.remove(index);
                let results = partitions.into_iter().map(|it| {
                    let result = found.get(&(it.topic, it.index)).copied();
                    result.unwrap_or(Err(ErrorCode::NETWORK_EXCEPTION))
                });
                cx.reply(requester, Reply::EndOffsets(results.collect()));
            }
        }
    }
}

fn request(topics: SortedMap<Str, SortedSet<i32>>) -> ListOffsetsRequest {
    let lookups = topics.iter().flat_map(|(name, indexes)| {
        let name: &str = name;
        indexes.iter().map(move |index| (name, PartitionIndex(*index), LeaderEpoch::NONE, LATEST))
    });
    list_offsets_request(NodeId::NONE, lookups)
}
