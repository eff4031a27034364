//! The streams groups of one coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Instant;
use coordinator::KeyValue;
use metadata::Image;
use protocol::{EncodeError, GroupRecord, Str};

use super::assignor::{Candidate, Computation};
use super::config::{GroupSettings, StreamsConfig};
use super::group::{Change, Details, Streams, StreamsGroup};
use super::layout::Layout;
use super::task::{Task, TaskOffset};
use super::{reconcile, record};
use crate::membership::assignment::Assignment;
use crate::membership::groups::{Context, Groups, Managed, Targets};

pub(crate) type StreamsGroups = Groups<Streams>;

/// What a member last reported about its local state.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) offsets: Arc<[TaskOffset]>,
    pub(super) end_offsets: Arc<[TaskOffset]>,
}

/// The state of a group that has no record, as in Kafka.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// With the metadata hash for which it was computed.
    pub(super) layout: Option<(i64, Arc<Layout>)>,
    /// The end of the initial rebalance delay.
    pub(super) delayed_until: Option<Instant>,
    /// The first member that asked for the application's shutdown.
    pub(super) shutdown_requester: Option<Str>,
    pub(super) progress: BTreeMap<Str, Progress>,
}

impl Cache {
    pub(super) fn request_shutdown(&mut self, group: &Str, member: &Str) {
        self.shutdown_requester.get_or_insert_with(|| {
            tracing::info!(?group, ?member, "member requested the application's shutdown");
            member.clone()
        });
    }
}

impl Managed for Streams {
    type Config = StreamsConfig;
    type Computation = Computation;
    type Cache = Cache;

    fn encode(group_id: Str, change: &Change) -> Result<KeyValue, EncodeError> {
        record::encode(group_id, change)
    }

    fn decode(record: &GroupRecord) -> Option<(Str, Change)> {
        record::decode(record)
    }

    fn begin_assignment(
        group: &StreamsGroup,
        cache: &Cache,
        config: &StreamsConfig,
        cx: Context<'_>,
    ) -> Computation {
        let (_, layout) = cache.layout.as_ref().expect("a heartbeat sets the layout first");
        let members = group.members().iter().map(|(id, member)| Candidate {
            id: id.clone(),
            process_id: member.details.process_id.clone(),
            target: group.roster().targets().get(id).cloned(),
            offsets: cache.progress.get(id).map(|it| Arc::clone(&it.offsets)).unwrap_or_default(),
        });
        let standbys = GroupSettings::new(config, cx.image, cx.id).standby_replicas();
        let standbys = usize::try_from(standbys).unwrap_or(0);
        Computation::new(Arc::clone(&layout.tasks), members.collect(), standbys)
    }

    fn run_assignment(computation: &mut Computation) -> Option<Targets<Task>> {
        computation.run_slice()
    }

    fn reconcile(
        group: &StreamsGroup,
        _: &Image,
        member: &str,
        reported: Option<&[Task]>,
        _: bool,
    ) -> Option<Assignment<Task>> {
        reconcile::reconcile(group, member, reported)
    }

    fn on_member_removed(groups: &mut StreamsGroups, cx: Context<'_>, _: &Details) {
        groups.prune_progress(cx);
    }
}

impl StreamsGroups {
    /// Forgets the reports of former members once they could be the majority, so that the cost
    /// per member is constant.
    pub(super) fn prune_progress(&mut self, cx: Context<'_>) {
        let mut progress = std::mem::take(&mut self.cache_mut(cx).progress);
        let members = self.group(cx).members();
        if progress.len() > 2 * members.len() {
            progress.retain(|id, _| members.contains_key(id));
        }
        self.cache_mut(cx).progress = progress;
    }
}
