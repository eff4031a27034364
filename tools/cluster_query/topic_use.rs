//! The sizes, the last use and the clients of topics.

use std::sync::Arc;

use base::SortedMap;
use client::error::check;
use client::{Client, Error, ErrorKind, Result};
use client_stats::{TopicClients, TopicClientsRequest};
use cluster_state::{LastUse, StoredTopic};
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::{DescribeLogDirsRequest, node_facts};

use crate::clients::VERSION_MIN;
use crate::node::describe_log_dirs;

/// The clients of a topic on one broker, or the topics of a client.
pub fn topic_clients(client: &mut Client, wanted: TopicClientsRequest) -> Result<TopicClients> {
    let message = "it does not know the clients of topics, which needs Corelane 0.5 or later";
    let unsupported = || Error::new(ErrorKind::UnsupportedApi, message);
    if client.version::<DescribeLogDirsRequest>()? < VERSION_MIN {
        return Err(unsupported());
    }
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    wanted.write(&mut request.unknown_tags);
    let response = client.call(&request)?;
    check(response.error_code, &None)?;
    TopicClients::read(&response.unknown_tags).ok_or_else(unsupported)
}

/// A broker's directories with all logs, and with the last use of each topic if it knows that.
pub(crate) fn used_log_dirs(client: &mut Client) -> Result<Vec<DescribeLogDirsResult>> {
    let mut request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    if client.version::<DescribeLogDirsRequest>()? >= VERSION_MIN {
        node_facts::LastUse::default().write(&mut request.unknown_tags);
    }
    describe_log_dirs(client, &request)
}

/// Sums each topic over a broker's directories.
pub(crate) fn stored_topics(all: &[DescribeLogDirsResult]) -> SortedMap<Arc<str>, StoredTopic> {
    let mut topics = SortedMap::<_, StoredTopic>::new();
    for topic in all.iter().flat_map(|it| &it.topics) {
        let stored = topics.entry(Arc::from(&*topic.name)).or_default();
        let sizes = topic.partitions.iter().map(|it| it.partition_size.max(0).unsigned_abs());
        stored.size_bytes = sizes.chain(stored.size_bytes).reduce(u64::saturating_add);
        let reported = node_facts::LastUse::read(&topic.unknown_tags).map(|it| LastUse {
            since_write_ms: it.since_write_ms,
            since_read_ms: it.since_read_ms,
            empty_ms: it.empty_ms,
            watched_ms: it.watched_ms,
        });
        stored.last_use = stored.last_use.into_iter().chain(reported).reduce(LastUse::merge);
    }
    topics
}
