//! Listing and describing groups of any type.

use base::Map;
use client::{Client, Error, ErrorKind, Result, succeeded};
use cluster_state::{Group, GroupType};
use protocol::{ErrorCode, ListGroupsRequest, Str};

use crate::{members, positions};

/// Bounds the size of a response, and the coordinator's work for it.
pub(crate) const GROUPS_PER_REQUEST: usize = 50;

/// The groups that a broker coordinates, without members and offsets.
pub fn list_groups(client: &mut Client) -> Result<Vec<Group>> {
    let response = client.call(&ListGroupsRequest::default())?;
    succeeded("ListGroups", response.error_code)?;
    let groups = response.groups.iter().map(|listed| {
        let is_listed = |kind: &GroupType| listed.group_type.eq_ignore_ascii_case(kind.name());
        Group {
            id: listed.group_id.to_string(),
            kind: GroupType::ALL.into_iter().find(is_listed).unwrap_or_default(),
            protocol_type: listed.protocol_type.to_string(),
            state: listed.group_state.to_string(),
            ..Group::default()
        }
    });
    Ok(groups.collect())
}

/// Adds the members and offsets to listed groups. An error of one group goes to [`Group::error`].
pub fn describe_groups(client: &mut Client, groups: &mut [Group]) -> Result<()> {
    for kind in GroupType::ALL {
        let mut of_kind: Vec<_> = groups.iter_mut().filter(|it| it.kind == kind).collect();
        for batch in of_kind.chunks_mut(GROUPS_PER_REQUEST) {
            let ids: Vec<Str> = batch.iter().map(|it| it.id.as_str().into()).collect();
            let mut described = members::describe(client, kind, &ids)?;
            let mut offsets = positions::fetch(client, kind, &ids)?;
            for (group, id) in batch.iter_mut().zip(&ids) {
                let result = take(&mut described, id).and_then(|found| {
                    **group = found;
                    take(&mut offsets, id)
                });
                match result {
                    Ok(offsets) => group.offsets = offsets,
                    Err(error) => group.error = Some(error.to_string()),
                }
            }
        }
    }
    Ok(())
}

/// Describes a group of unknown type on its coordinator. Fails with `GROUP_ID_NOT_FOUND` if it
/// does not exist.
pub fn describe_group(client: &mut Client, id: &str) -> Result<Group> {
    let ids = [Str::from(id)];
    for kind in GroupType::ALL {
        match members::describe(client, kind, &ids).and_then(|mut it| take(&mut it, &ids[0])) {
            // Before version 6, DescribeGroups reports an unknown group as dead.
            Ok(group) if group.state == "Dead" => {}
            Ok(group) => {
                let offsets = take(&mut positions::fetch(client, kind, &ids)?, &ids[0])?;
                return Ok(Group { offsets, ..group });
            }
            Err(error) if rules_out_type(&error) => {}
            Err(error) => return Err(error),
        }
    }
    let kind = ErrorKind::Kafka(ErrorCode::GROUP_ID_NOT_FOUND);
    Err(Error::new(kind, format!("group {id:?} does not exist")))
}

fn rules_out_type(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::UnsupportedApi
            | ErrorKind::Kafka(ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION)
    )
}

fn take<T>(results: &mut Map<Str, Result<T>>, id: &Str) -> Result<T> {
    let omitted = || Err(Error::new(ErrorKind::Decode, "the response omits the group"));
    results.remove(id).unwrap_or_else(omitted)
}
