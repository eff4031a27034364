//! The checks of a voter change that need the metadata, which raft does not know.

use base::{NodeId, Now};
use controller::ApiError;
use controller::safe_stop::PermittedStops;
use metadata::Image;
use protocol::ErrorCode;
use raft::{Raft, RequestBody};

/// Passes all other requests, and the changes that raft has its own error for.
pub(super) fn check(
    now: Now,
    raft: &Raft,
    image: &Image,
    request: &RequestBody,
) -> Result<(), ApiError> {
    let (added, removed) = match request {
        _ if !raft.is_leader() || raft.kraft_version() == 0 => return Ok(()),
        RequestBody::AddVoter { voter, .. } if raft.voters().get(voter.id).is_none() => {
            check_is_controller(image, voter.id)?;
            (Some((voter.id, true)), None)
        }
        RequestBody::RemoveVoter { voter } if raft.voters().contains(*voter) => {
            (None, Some(voter.id))
        }
        _ => return Ok(()),
    };
    let (voters, _) = raft.progress(now).unwrap_or_default();
    let is_recent = |at: Now| now.mono.since(at.mono) <= raft.timing().fetch_timeout;
    let before = Vec::from_iter(voters.iter().map(|it| {
        (it.key.id, it.key.id == raft.election().leader || it.last_caught_up.is_some_and(is_recent))
    }));
    let after = before.iter().copied().filter(|it| Some(it.0) != removed).chain(added);
    PermittedStops::of(image).check_voters(&before, &Vec::from_iter(after))
}

/// A broker fetches the metadata log like a controller, but has no listener for votes. A node
/// without any registration may be a new controller, and must prove its id at its endpoint.
fn check_is_controller(image: &Image, node: NodeId) -> Result<(), ApiError> {
    if image.broker(node).is_none() || image.controllers().contains_key(&node) {
        return Ok(());
    }
    let message = format!(
        "Node {node} cannot vote, because it is registered only as a broker. A voter needs \
         `controller` in its process.roles."
    );
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}
