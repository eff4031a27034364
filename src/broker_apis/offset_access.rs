//! The topic permissions of the APIs that commit, delete and fetch a group's offsets.

use acl::Access;
use acl::Operation::{Describe, Read};
use acl::Resource::Topic;
use base::{SortedSet, TopicId};
use broker_shard::handlers::audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::{is_large, offload};
use broker_shard::handlers::stages::visit_in_slices;
use group::{CommitSpares, OffsetCommit};
use metadata::Image;
use network::TopicAccess;
use protocol::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use protocol::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponsePartitions};
use protocol::{ErrorCode, OffsetCommitRequest, OffsetDeleteRequest};

/// A commit whose topics are being authorized.
struct Commit {
    request: OffsetCommitRequest,
    /// The index and the error of each denied topic.
    denied: Vec<(usize, ErrorCode)>,
    /// The topics whose offsets an administrator may be resetting.
    notable: Vec<TopicId>,
}

/// Passes a commit of this many elements to `then`, with the results of the topics that the client
/// may not read. One that `may_be_reset` is audited.
#[inline]
pub(crate) fn authorize_commit(
    exchange: &mut Exchange<'_>,
    request: OffsetCommitRequest,
    elements: usize,
    may_be_reset: bool,
    then: impl FnOnce(&mut Exchange<'_>, OffsetCommit) + 'static,
) {
    let (topics, denied, notable) = (0..request.topics.len(), Vec::new(), Vec::new());
    let check = move |exchange: &mut Exchange<'_>, commit: &mut Commit, index| {
        commit.check_topic(exchange, index, may_be_reset);
    };
    let commit = Commit { request, denied, notable };
    visit_in_slices(exchange, topics, commit, check, move |exchange, commit| {
        commit.audit(exchange);
        if is_large(exchange, elements) {
            return offload(exchange, elements, |_| commit.finish(&mut Default::default()), then);
        }
        let commit = commit.finish(&mut exchange.cx.mail.spares.groups.commits);
        then(exchange, commit);
    });
}

impl Commit {
    /// An allowed topic counts as read, because a consumer can work for long on the records that it
    /// has already fetched.
    fn check_topic(&mut self, exchange: &mut Exchange<'_>, index: usize, may_be_reset: bool) {
        let (group, topic) = (&*self.request.group_id, &self.request.topics[index]);
        if let Err(code) = exchange.check_topic(Read, &topic.name, topic.topic_id) {
            return self.denied.push((index, code));
        }
        let by_id = Some(topic.topic_id).filter(|id| exchange.cx.topic_name(*id).is_some());
        let Some(id) = by_id.or_else(|| exchange.cx.image?.topic_id(&topic.name)) else { return };
        exchange.count_topic(id, TopicAccess::Read, 0);
        if may_be_reset && audit::is_notable(exchange, (group, id)) {
            self.notable.push(id);
        }
    }

    fn audit(&self, exchange: &Exchange<'_>) {
        if !self.notable.is_empty() {
            let (group, ids) = (&self.request.group_id, SortedSet::from_iter(&self.notable));
            let names = ids.iter().filter_map(|id| exchange.cx.topic_name(**id));
            let changes = names.map(|it| format!("reset offsets of group {group:.255} in {it}"));
            audit::log_possible(exchange, changes);
        }
    }

    fn finish(self, spares: &mut CommitSpares) -> OffsetCommit {
        let Self { mut request, denied, .. } = self;
        if denied.is_empty() {
            return OffsetCommit::new(request, spares);
        }
        let (mut indexes, mut next) = (denied.iter().map(|(index, _)| *index).peekable(), 0..);
        let topics = request.topics.extract_if(.., |_| {
            next.next().is_some_and(|index| indexes.next_if_eq(&index).is_some())
        });
        let results = topics.zip(&denied).map(|(topic, &(_, error_code))| {
            let partitions = topic.partitions.iter().map(|it| OffsetCommitResponsePartition {
                partition_index: it.partition_index,
                error_code,
                ..Default::default()
            });
            let (name, topic_id, partitions) = (topic.name, topic.topic_id, partitions.collect());
            OffsetCommitResponseTopic { name, topic_id, partitions, ..Default::default() }
        });
        let results = results.collect();
        OffsetCommit::new(request, spares).with_denied(results)
    }
}

/// Removes the topics that the client may not read, and returns their results.
pub(crate) fn take_denied_deletions(
    access: Access<'_>,
    request: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let denied = request.topics.extract_if(.., |topic| !access.allows(Read, Topic, &topic.name));
    let results = denied.map(|topic| {
        let partitions = topic.partitions.iter().map(|it| OffsetDeleteResponsePartition {
            partition_index: it.partition_index,
            error_code: Topic.error(),
            ..Default::default()
        });
        let partitions = partitions.collect();
        OffsetDeleteResponseTopic { name: topic.name, partitions, ..Default::default() }
    });
    results.collect()
}

/// Hides the offsets of topics that the client may not describe. Topics that the request named get
/// an error; a request for all offsets omits them.
pub(crate) fn hide_denied_offsets(
    access: Access<'_>,
    image: &Image,
    group: &mut OffsetFetchResponseGroup,
    names_topics: bool,
) {
    if !names_topics {
        let access = access.quiet();
        return group.topics.retain(|topic| access.allows(Describe, Topic, &topic.name));
    }
    for topic in &mut group.topics {
        let name = match topic.topic_id.is_zero() {
            true => Ok(&*topic.name),
            false => {
                image.topic_name(topic.topic_id).map(|it| &**it).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
            }
        };
        let Err(error_code) = name.and_then(|it| access.check(Describe, Topic, it)) else {
            continue;
        };
        for partition in &mut topic.partitions {
            *partition = OffsetFetchResponsePartitions {
                partition_index: partition.partition_index,
                committed_offset: -1,
                error_code,
                ..Default::default()
            };
        }
    }
}
