//! Tells two histories of the metadata log apart, and words the advice for the operator.

use std::path::Path;

use base::NodeId;
use metadata::Image;
use raft::{Raft, Voter};

/// Whether the history of `image` has run without this controller ever joining it. If that
/// controller has committed records all the same, then its history is the earlier one.
pub(crate) fn began_without(image: &Image, controller: NodeId) -> bool {
    !image.controllers().is_empty() && image.controllers().get(&controller).is_none()
}

/// Whether `later` cannot have developed from `earlier`. A broker's epoch only rises, and each
/// epoch belongs to one process.
pub(crate) fn contradicts(earlier: &Image, later: &Image) -> bool {
    earlier.brokers().values().any(|old| {
        later.broker(old.id).is_some_and(|new| {
            new.epoch < old.epoch || (new.epoch == old.epoch && new.incarnation != old.incarnation)
        })
    })
}

/// For a node whose committed records the leader lacks. `log_dir` is its metadata directory.
pub(crate) fn leader_lacks_records(
    raft: &Raft,
    leader: NodeId,
    log_dir: &Path,
    is_controller: bool,
) -> String {
    let (committed, log_dir) = (raft.committed(), log_dir.display());
    let problem = format!(
        "The metadata has two histories: this node has committed records up to offset \
         {committed}, and the log of the active controller, node {leader}, lacks some of them. \
         This node has kept its metadata"
    );
    if !is_controller {
        return format!(
            "{problem}. If a controller still has the earlier metadata, start it, and follow its \
             error message. Otherwise remove __cluster_metadata-0 from {log_dir}, and start this \
             node. It then sets aside the logs of topics that the controllers do not know"
        );
    }
    format!(
        "{problem}. If the other controllers have lost theirs, stop them, remove meta.properties \
         and __cluster_metadata-0 from their metadata directories, and format them with {}. Then \
         start this node before them. To give up this node's metadata instead, remove \
         meta.properties and __cluster_metadata-0 from {log_dir}, and format it again",
        format_options(raft)
    )
}

/// For a controller whose history [began without](began_without) the voter `other`.
pub(crate) fn began_anew(raft: &Raft, other: NodeId, log_dir: &Path) -> String {
    let options = match raft.kraft_version() {
        0 => "--ignore-formatted".to_owned(),
        _ => format!(
            "the options in the log of node {other}, or with --ignore-formatted \
             --no-initial-controllers if the earlier quorum still has a leader"
        ),
    };
    let log_dir = log_dir.display();
    format!(
        "The metadata has two histories: this node's began without node {other}, which has \
         other metadata of this cluster. If that has your topics, remove meta.properties and \
         __cluster_metadata-0 from {log_dir}, and format this node with {options}. Do so on every \
         node with this message, and start node {other} before them. To keep this node's \
         metadata instead, do that on node {other} only, and remove \
         __cluster_metadata-0/{} from {log_dir}",
        super::store::CONFLICT_FILE
    )
}

/// The options of `corelane format` with which an empty node can vote for this one.
pub(crate) fn format_options(raft: &Raft) -> String {
    if raft.kraft_version() == 0 {
        return "--ignore-formatted".to_owned();
    }
    let describe = |voter: &Voter| {
        let at = voter.endpoints.first()?;
        let host = if at.host.contains(':') { format!("[{}]", at.host) } else { (*at.host).into() };
        Some(format!("{}@{host}:{}:{}", voter.key.id, at.port, voter.key.directory))
    };
    let voters: Vec<String> = raft.voters().iter().filter_map(describe).collect();
    format!("--ignore-formatted --initial-controllers {}", voters.join(","))
}
