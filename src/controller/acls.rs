//! DescribeAcls, CreateAcls and DeleteAcls (`AclControlManager`).

mod filter;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use acl::{CLUSTER_NAME, Resource, code};
use base::{CompactSort, Random, Set, SortedMap, SortedSet, Uuid};
use metadata::{Acl, Image, VersionedRecord};
use protocol::create_acls_request::AclCreation;
use protocol::create_acls_response::AclCreationResult;
use protocol::delete_acls_request::DeleteAclsFilter;
use protocol::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use protocol::describe_acls_response::{AclDescription, DescribeAclsResource};
use protocol::{
    AccessControlEntryRecord, CreateAclsRequest, CreateAclsResponse, DecodeError,
    DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, ErrorCode,
    RemoveAccessControlEntryRecord, Request,
};

use crate::outcome::{ApiError, Proposal, code_and_message, too_many_records, v0};
use crate::params::RECORDS_PER_REQUEST_MAX;
use filter::{Codes, Filter};

/// The error message of SECURITY_DISABLED.
pub const NO_AUTHORIZER: &str = "This node has no authorizer: authorizer.class.name is not set.";
/// The level of metadata.version 4.4-IV1, which allows subnets as hosts (KIP-1276).
const SUBNETS_FIRST_LEVEL: i16 = 32;
/// Bounds the time for which one DeleteAcls holds the controller: filters times candidate ACLs.
const COMPARISONS_MAX: usize = 10_000_000;

/// A request of one of the three APIs.
pub trait AclRequest: Request {
    /// The resource type, pattern type, operation and permission type of each ACL or filter.
    fn codes(&self) -> Vec<[i8; 4]>;

    /// Checks that all codes exist.
    ///
    /// # Errors
    /// The first unknown code. As in Kafka, the request then counts as malformed.
    fn check_codes(&self) -> Result<(), DecodeError> {
        let limits =
            [("resource type", 7), ("pattern type", 4), ("operation", 15), ("permission type", 3)];
        let mut all = self.codes().into_iter().flat_map(|codes| codes.into_iter().zip(limits));
        match all.find(|(number, (_, max))| !(1..=*max).contains(number)) {
            Some((number, (what, _))) => Err(DecodeError::UnknownElement { what, number }),
            None => Ok(()),
        }
    }
}

impl AclRequest for DescribeAclsRequest {
    fn codes(&self) -> Vec<Codes> {
        vec![describe_filter(self).codes]
    }
}

impl AclRequest for CreateAclsRequest {
    fn codes(&self) -> Vec<Codes> {
        self.creations.iter().map(|creation| binding(creation).0).collect()
    }
}

impl AclRequest for DeleteAclsRequest {
    fn codes(&self) -> Vec<Codes> {
        self.filters.iter().map(|filter| delete_filter(filter).codes).collect()
    }
}

/// The ACLs that match the filter of a DescribeAcls request, sorted by resource pattern.
pub fn find_acls(image: &Image, request: &DescribeAclsRequest) -> Vec<Arc<Acl>> {
    let filter = describe_filter(request);
    let matching = image.acls().values().filter(|acl| filter.matches(acl));
    let mut matching: Vec<_> = matching.map(|acl| (pattern(acl), acl)).collect();
    matching.compact_sort_by(|left, right| left.0.cmp(&right.0));
    matching.into_iter().map(|(_, acl)| Arc::clone(acl)).collect()
}

/// The response that lists the result of [`find_acls`].
pub fn describe_acls(acls: &[Arc<Acl>]) -> DescribeAclsResponse {
    let description = |acl: &Arc<Acl>| AclDescription {
        principal: (*acl.principal).into(),
        host: (*acl.host).into(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    };
    let resources = acls.chunk_by(|left, right| pattern(left) == pattern(right)).map(|acls| {
        let (resource_type, name, pattern_type) = pattern(&acls[0]);
        DescribeAclsResource {
            resource_type,
            resource_name: name.into(),
            pattern_type,
            acls: acls.iter().map(description).collect(),
            ..Default::default()
        }
    });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

fn pattern(acl: &Acl) -> (i8, &str, i8) {
    (acl.resource_type, &acl.resource_name, acl.pattern_type)
}

/// The decision on one CreateAcls. An ACL that exists already succeeds without a record.
#[derive(Debug, Default)]
pub struct AclCreations {
    results: Vec<AclCreationResult>,
    /// The indexes of the first mentions of ACLs, in descending order.
    first_mentions: Option<Vec<usize>>,
    records: Vec<VersionedRecord>,
}

impl AclCreations {
    /// Validates up to `count` more ACLs, and returns the proposal after the last. The first call
    /// also finds the repeated ones. Every call needs the same image and request.
    ///
    /// # Errors
    /// If more ACLs are new than one batch can hold.
    pub fn advance(
        &mut self,
        image: &Image,
        random: &mut Random,
        request: &CreateAclsRequest,
        count: usize,
    ) -> Option<Result<Proposal<CreateAclsResponse>, ApiError>> {
        let first_mentions =
            self.first_mentions.get_or_insert_with(|| find_first_mentions(request));
        let rest = request.creations.iter().enumerate().skip(self.results.len());
        for (index, creation) in rest.take(count) {
            let result = validate(image, creation);
            let is_first = first_mentions.pop_if(|it| *it == index).is_some();
            if is_first && result.is_ok() && !image.has_acl(binding(creation)) {
                self.records.push(record(Uuid::random(random), creation));
            }
            let (error_code, error_message) = code_and_message(result);
            self.results.push(AclCreationResult {
                error_code,
                error_message,
                ..Default::default()
            });
        }
        if self.records.len() > RECORDS_PER_REQUEST_MAX {
            return Some(Err(too_many_records()));
        }
        (self.results.len() == request.creations.len()).then(|| {
            let Self { results, records, .. } = std::mem::take(self);
            Ok(Proposal::new(records, CreateAclsResponse { results, ..Default::default() }))
        })
    }
}

fn find_first_mentions(request: &CreateAclsRequest) -> Vec<usize> {
    let (mut seen, indexes) = (Set::default(), 0..request.creations.len());
    let mut indexes =
        Vec::from_iter(indexes.filter(|it| seen.insert(binding(&request.creations[*it]))));
    indexes.reverse();
    indexes
}

fn record(id: Uuid, creation: &AclCreation) -> VersionedRecord {
    let ([resource_type, pattern_type, operation, permission_type], [name, principal, host]) =
        binding(creation);
    v0(AccessControlEntryRecord {
        id,
        resource_type,
        resource_name: name.into(),
        pattern_type,
        principal: principal.into(),
        host: host.into(),
        operation,
        permission_type,
        ..Default::default()
    })
}

/// Deletes the ACLs that match a filter.
///
/// # Errors
/// If the filters match or scan too many ACLs. Nothing is deleted then.
pub fn delete_acls(
    image: &Image,
    request: &DeleteAclsRequest,
) -> Result<Proposal<DeleteAclsResponse>, ApiError> {
    let filters: Vec<_> = request.filters.iter().map(delete_filter).collect();
    let all: Vec<&Acl> = image.acls().values().map(|acl| &**acl).collect();
    let prefixed = all.iter().filter(|it| it.pattern_type == code::PREFIXED);
    let prefix_lengths = SortedSet::from_iter(prefixed.map(|it| it.resource_name.len()));
    let sought = || filters.iter().filter_map(|it| it.names(&prefix_lengths)).flatten();
    // The index gets whichever names are fewer.
    let by_name = match sought().nth(all.len()) {
        None => group_by(&all, sought(), |it| &it.resource_name),
        Some(_) => group_by(&all, all.iter().map(|it| &*it.resource_name), |it| &it.resource_name),
    };
    let by_principal =
        group_by(&all, filters.iter().filter_map(|it| it.principal), |it| &it.principal);
    let by_host = group_by(&all, filters.iter().filter_map(|it| it.host), |it| &it.host);
    let (mut deleted, mut comparisons) = (Vec::new(), 0);
    let mut response = DeleteAclsResponse::default();
    for filter in &filters {
        let names = filter.names(&prefix_lengths);
        comparisons += names.as_ref().map_or(0, SortedSet::len);
        let of_name = names.map_or_else(
            || vec![&all],
            |names| names.into_iter().filter_map(|name| by_name.get(name)).collect(),
        );
        let of_principal = filter.principal.map_or(&all, |principal| &by_principal[principal]);
        let of_host = filter.host.map_or(&all, |host| &by_host[host]);
        let count = |groups: &Vec<&Vec<_>>| groups.iter().map(|it| it.len()).sum::<usize>();
        let fewer = |left, right| std::cmp::min_by_key(left, right, count);
        let candidates = fewer(fewer(of_name, vec![of_principal]), vec![of_host]);
        comparisons += count(&candidates);
        let matching = candidates.into_iter().flatten().filter(|acl| filter.matches(acl));
        let matching = Vec::from_iter(matching);
        deleted.extend(matching.iter().map(|acl| acl.id));
        if deleted.len() > RECORDS_PER_REQUEST_MAX || comparisons > COMPARISONS_MAX {
            let message = "The filters cover too many ACLs; split the request or narrow them.";
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        response.filter_results.push(DeleteAclsFilterResult {
            error_message: None,
            matching_acls: matching.into_iter().map(|acl| deleted_acl(acl)).collect(),
            ..Default::default()
        });
    }
    let ids = SortedSet::from_iter(deleted).into_iter();
    let records = ids.map(|id| v0(RemoveAccessControlEntryRecord { id, ..Default::default() }));
    Ok(Proposal::new(records.collect(), response))
}

/// For each of `wanted`, the ACLs whose `field` equals it.
fn group_by<'a>(
    acls: &[&'a Acl],
    wanted: impl Iterator<Item = &'a str>,
    field: fn(&Acl) -> &str,
) -> SortedMap<&'a str, Vec<&'a Acl>> {
    let mut groups: SortedMap<_, _> = wanted.map(|key| (key, Vec::new())).collect();
    for acl in acls {
        if let Some(group) = groups.get_mut(field(acl)) {
            group.push(*acl);
        }
    }
    groups
}

fn validate(image: &Image, creation: &AclCreation) -> Result<(), ApiError> {
    let (codes, [name, principal, host]) = binding(creation);
    let message = if codes.contains(&code::ANY) || creation.resource_pattern_type == code::MATCH {
        "ANY and MATCH are valid only in filters."
    } else if creation.resource_type == Resource::Cluster as i8 && name != CLUSTER_NAME {
        "The cluster resource is named kafka-cluster."
    } else if name.is_empty() || host.is_empty() {
        "An ACL needs a resource name and a host; * matches all."
    } else if !principal.contains(':') {
        "A principal has the form User:name."
    } else if host.contains('/') && image.metadata_version().level() < SUBNETS_FIRST_LEVEL {
        let message = "Subnets in ACLs need metadata.version 4.4-IV1.";
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
    } else if host.contains('/') && !acl::is_subnet(host) {
        "The host is not a subnet such as 10.0.0.0/8."
    } else {
        return crate::older_nodes::check_acl_operation(image, creation.operation);
    };
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

/// The fields that identify an ACL (`AclBinding`).
fn binding(it: &AclCreation) -> (Codes, [&str; 3]) {
    let codes = [it.resource_type, it.resource_pattern_type, it.operation, it.permission_type];
    (codes, [&it.resource_name, &it.principal, &it.host])
}

fn describe_filter(it: &DescribeAclsRequest) -> Filter<'_> {
    Filter {
        codes: [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type],
        name: it.resource_name_filter.as_deref(),
        principal: it.principal_filter.as_deref(),
        host: it.host_filter.as_deref(),
    }
}

fn delete_filter(it: &DeleteAclsFilter) -> Filter<'_> {
    Filter {
        codes: [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type],
        name: it.resource_name_filter.as_deref(),
        principal: it.principal_filter.as_deref(),
        host: it.host_filter.as_deref(),
    }
}

fn deleted_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: (*acl.resource_name).into(),
        pattern_type: acl.pattern_type,
        principal: (*acl.principal).into(),
        host: (*acl.host).into(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    }
}
