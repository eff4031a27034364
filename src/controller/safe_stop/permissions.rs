//! The nodes that may stop, as a record in the metadata log.
//!
//! | The holder | Its permission |
//! |---|---|
//! | keeps running | expires after [`LIFETIME`], which a new active controller starts again |
//! | is a broker that is shutting down, or has stopped | does not expire |
//! | registers as a new process | ends |
//! | is unregistered | expires as if it kept running, because it may still be a voter |

use base::{Duration, Instant, NodeId, SortedMap, Uuid};
use metadata::{Image, VersionedRecord};

use crate::stored_lists;

/// The client metrics subscription that holds the record (decision 0070). It lists
/// `NODE:BROKER_INCARNATION:CONTROLLER_INCARNATION`, and an unknown incarnation is empty.
pub const PERMISSIONS_RESOURCE: &str = "__corelane_stops";
/// How long an unused permission lasts.
pub(super) const LIFETIME: Duration = Duration::from_secs(60);
/// Keeps the record below the size limit of a config value.
const PERMISSIONS_MAX: usize = 500;

/// The incarnation ids of a node's roles, where they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) broker: Option<Uuid>,
    pub(super) controller: Option<Uuid>,
}

impl Process {
    pub(super) fn registered(image: &Image, node: NodeId) -> Self {
        Self {
            broker: image.broker(node).map(|it| it.incarnation),
            controller: image.controllers().get(&node).map(|it| it.incarnation),
        }
    }

    fn is_replaced_by(self, current: Self) -> bool {
        let roles = [(self.broker, current.broker), (self.controller, current.controller)];
        roles.iter().any(|(own, current)| own.is_some() && current.is_some() && own != current)
    }
}

#[derive(Debug, Default)]
pub(super) struct Permissions {
    /// With the time of expiry.
    holders: SortedMap<NodeId, (Process, Instant)>,
    /// Whether it has taken over the record of the previous controller.
    is_loaded: bool,
}

impl Permissions {
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.holders.contains_key(&node)
    }

    pub(super) fn is_full(&self) -> bool {
        self.holders.len() >= PERMISSIONS_MAX
    }

    /// Drops the permissions that have ended.
    pub(super) fn refresh(&mut self, now: Instant, image: &Image) {
        if !std::mem::replace(&mut self.is_loaded, true) {
            let entries = stored(image).split(',').filter_map(parse).take(PERMISSIONS_MAX);
            self.holders = entries.map(|(node, it)| (node, (it, now + LIFETIME))).collect();
        }
        self.holders.retain(|&node, (process, expires_at)| {
            if process.is_replaced_by(Process::registered(image, node)) {
                return false;
            }
            let broker = process.broker.and(image.broker(node));
            let is_valid = now < *expires_at || broker.is_some_and(|it| !it.is_active());
            if !is_valid {
                tracing::info!(%node, "a permission to stop has expired");
            }
            is_valid
        });
    }

    /// A renewal has records too, so that a deposed controller cannot confirm it.
    pub(super) fn grant(
        &mut self,
        now: Instant,
        node: NodeId,
        process: Process,
    ) -> Vec<VersionedRecord> {
        self.holders.insert(node, (process, now + LIFETIME));
        stored_lists::records(PERMISSIONS_RESOURCE, &self.encode())
    }

    /// The records that bring the image up to date.
    pub(super) fn changes(&self, image: &Image) -> Vec<VersionedRecord> {
        stored_lists::changes(image, PERMISSIONS_RESOURCE, &self.encode())
    }

    fn encode(&self) -> String {
        let text = |id: Option<Uuid>| id.map(|it| it.to_string()).unwrap_or_default();
        let entries = self.holders.iter().map(|(node, (process, _))| {
            format!("{node}:{}:{}", text(process.broker), text(process.controller))
        });
        Vec::from_iter(entries).join(",")
    }
}

/// The holders in the record, without those that have restarted since its last update.
pub(super) fn holders(image: &Image) -> impl Iterator<Item = NodeId> {
    let entries = stored(image).split(',').filter_map(parse).take(PERMISSIONS_MAX);
    entries
        .filter(|(node, it)| !it.is_replaced_by(Process::registered(image, *node)))
        .map(|it| it.0)
}

fn stored(image: &Image) -> &str {
    stored_lists::read(image, PERMISSIONS_RESOURCE)
}

fn parse(entry: &str) -> Option<(NodeId, Process)> {
    let mut fields = entry.split(':');
    let node = NodeId(fields.next()?.parse().ok()?);
    let (broker, controller) = (fields.next()?.parse().ok(), fields.next()?.parse().ok());
    Some((node, Process { broker, controller }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_match_their_stored_bytes() {
        let record = "1:AQEBAQEBAQEBAQEBAQEBAQ:-_v7-_v7-_v7-_v7-_v7-w,2::";
        let known = Process { broker: Some(Uuid([1; 16])), controller: Some(Uuid([0xfb; 16])) };
        let entries = [(NodeId(1), known), (NodeId(2), Process::default())];
        let mut permissions = Permissions::default();
        for (node, process) in entries {
            permissions.grant(Instant::ZERO, node, process);
        }
        assert_eq!(permissions.encode(), record);
        assert_eq!(Vec::from_iter(record.split(',').filter_map(parse)), entries);
        assert_eq!(PERMISSIONS_RESOURCE, "__corelane_stops");
    }
}
