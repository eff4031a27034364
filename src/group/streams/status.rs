//! The statuses in a heartbeat response. They describe the group, and the heartbeat succeeds.

use std::fmt::Display;

use protocol::streams_group_heartbeat_response::Status;

/// How many items a status detail names.
const ITEMS_MAX: usize = 3;

/// The `StatusCode` values of KIP-1071.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamsStatus {
    /// The member runs an older topology than the group.
    StaleTopology = 0,
    /// A topic that the application reads does not exist.
    MissingSourceTopics = 1,
    /// Partition counts contradict the topology.
    IncorrectlyPartitionedTopics = 2,
    /// Repartition or changelog topics have yet to be created.
    MissingInternalTopics = 3,
    /// A member has asked all others to shut down.
    ShutdownApplication = 4,
    /// The next target assignment has to wait.
    AssignmentDelayed = 5,
    /// The member lacks a tag of `streams.rack.aware.assignment.tags`.
    MissingClientTags = 6,
}

impl StreamsStatus {
    pub(super) fn with_detail(self, detail: impl Into<protocol::Str>) -> Status {
        Status { status_code: self as i8, status_detail: detail.into(), ..Default::default() }
    }
}

/// Lists the first few items and counts the others: `a, b, c and 2 more`.
pub fn abbreviate(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let listed: Vec<String> = items.by_ref().take(ITEMS_MAX).map(|it| it.to_string()).collect();
    match items.count() {
        0 => listed.join(", "),
        others => format!("{} and {others} more", listed.join(", ")),
    }
}
