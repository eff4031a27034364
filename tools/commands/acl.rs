//! `corelane acl`.

use acl::code::ANY;
use acl::names::{Names, OPERATIONS, PATTERNS, PERMISSIONS, RESOURCE_TYPES};
use base::SortedSet;
use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args, Subcommand};
use client::Result;
use protocol::create_acls_request::AclCreation;
use protocol::delete_acls_request::DeleteAclsFilter;
use protocol::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResponse, Str,
};

use crate::coverage::Candidates;
use crate::error::{check, fatal, omitted};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{Route, Session};
use crate::terminal;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Creates an ACL for each combination of principal, operation, resource and host.
    #[command(mut_arg("principal", |it| it.required(true)))]
    #[command(mut_arg("operation", |it| it.required(true)))]
    #[command(mut_group("resource", |it| it.required(true)))]
    #[command(mut_arg("pattern", |it| it.value_parser(["literal", "prefixed"])))]
    Create {
        #[command(flatten)]
        selector: Selector,
        /// Show the ACLs, and create nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Lists the ACLs that match the options.
    List(Selector),
    /// Deletes the ACLs that match the options.
    #[command(group = ArgGroup::new("filter").required(true).multiple(true).args([
        "principal", "topic", "group", "cluster", "transactional_id", "token", "user", "all",
    ]))]
    Delete {
        #[command(flatten)]
        selector: Selector,
        /// Allow a deletion that names no principal or resource.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Default, Args)]
#[command(group = ArgGroup::new("resource").multiple(true))]
pub(crate) struct Selector {
    /// A principal, such as User:alice. A name without a type is a user (repeatable).
    #[arg(long)]
    principal: Vec<String>,
    /// Operations, separated by commas.
    #[arg(short, long, value_delimiter = ',', ignore_case = true)]
    #[arg(value_parser = PossibleValuesParser::new(OPERATIONS.all()))]
    operation: Vec<String>,
    /// A topic, or * (repeatable).
    #[arg(short, long, group = "resource")]
    topic: Vec<String>,
    /// A group, or * (repeatable).
    #[arg(short, long, group = "resource")]
    group: Vec<String>,
    /// The cluster.
    #[arg(long, group = "resource")]
    cluster: bool,
    /// A transactional id, or * (repeatable).
    #[arg(long, group = "resource", value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, or * (repeatable).
    #[arg(long = "delegation-token", group = "resource", value_name = "ID")]
    token: Vec<String>,
    /// An owner of delegation tokens, as the resource (repeatable).
    #[arg(long = "user-principal", group = "resource", value_name = "PRINCIPAL")]
    user: Vec<String>,
    /// The pattern type. As a filter, match finds every ACL that applies to the name [default:
    /// literal when creating or deleting for a named resource].
    #[arg(long, value_parser = PossibleValuesParser::new(PATTERNS.all()))]
    pattern: Option<String>,
    /// Whether the operations are allowed or denied [new ACLs: allow].
    #[arg(long, value_parser = PossibleValuesParser::new(PERMISSIONS.all()))]
    permission: Option<String>,
    /// The client's IP address (repeatable) [new ACLs: *].
    #[arg(long, value_name = "ADDRESS")]
    host: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Acl {
    principal: Str,
    resource_type: i8,
    name: Str,
    pattern: i8,
    operation: i8,
    permission: i8,
    host: Str,
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        match self {
            Self::Create { selector, dry_run } => {
                // The new ACLs may hide their resources from this principal.
                let (acls, coverage) = (selector.expand(), selector.coverage(session));
                let report = match dry_run {
                    true => plan::unapplied(table(&acls)),
                    false => create(session, &acls)?,
                };
                coverage.iter().for_each(|line| terminal::note(line));
                Ok(report)
            }
            Self::List(selector) => Ok(table(&selector.find(session, ANY)?).into()),
            Self::Delete { selector, confirmation, .. } => {
                // A prefixed ACL with the same name also governs other resources.
                let is_named = !selector.resources().is_empty();
                let acls = selector
                    .find(session, if is_named { code(PATTERNS, "literal") } else { ANY })?;
                if acls.is_empty() {
                    let needs_hint = is_named && selector.pattern.is_none();
                    let hint = if needs_hint { "; --pattern defaults to literal" } else { "" };
                    return Err(fatal(format!("no ACL matches{hint}")));
                }
                let action = format!("delete {}", counted(acls.len(), "ACL"));
                match confirmation.approves(&table(&acls), &action)? {
                    true => delete(session, &acls),
                    false => Ok(plan::unapplied(table(&acls))),
                }
            }
        }
    }
}

impl Selector {
    /// Every combination, as new ACLs.
    fn expand(&self) -> SortedSet<Acl> {
        let permission = code(PERMISSIONS, self.permission.as_deref().unwrap_or("allow"));
        let hosts = if self.host.is_empty() { &["*".to_owned()] } else { &self.host[..] };
        let mut acls = SortedSet::new();
        for (resource_type, name) in self.resources() {
            let pattern = self.pattern_of(resource_type).unwrap_or(code(PATTERNS, "literal"));
            for principal in self.principals() {
                for operation in self.operations() {
                    acls.extend(hosts.iter().map(|host| {
                        let (principal, name, host) =
                            (principal.clone(), name.clone(), host.as_str().into());
                        Acl { principal, resource_type, name, pattern, operation, permission, host }
                    }));
                }
            }
        }
        acls
    }

    /// A line for each topic, group and transactional id that new ACLs name.
    fn coverage(&self, session: &Session) -> Vec<String> {
        let is_prefixed = self.pattern.as_deref() == Some("prefixed");
        let kinds: [(_, fn(&Session) -> _); 3] = [
            (&self.topic, Candidates::topics),
            (&self.group, Candidates::groups),
            (&self.transactional_id, Candidates::transactional_ids),
        ];
        let mut lines = Vec::new();
        for (names, list) in kinds.into_iter().filter(|(names, _)| !names.is_empty()) {
            let candidates = list(session);
            lines.extend(names.iter().map(|name| {
                let hint = match name.contains('*') && (is_prefixed || name != "*") {
                    true => {
                        " A * is a wildcard only on its own. For a prefix, omit it and pass \
                             --pattern prefixed."
                    }
                    false if !is_prefixed && name.ends_with(['-', '.', '_']) => {
                        " For a prefix, pass --pattern prefixed."
                    }
                    false => "",
                };
                candidates.describe(
                    &format!("the ACL on {name:?}"),
                    hint,
                    &|it| match is_prefixed {
                        true => it.starts_with(name),
                        false => name == "*" || it == name,
                    },
                )
            }));
        }
        lines
    }

    /// The existing ACLs that match.
    fn find(&self, session: &mut Session, default_pattern: i8) -> Result<SortedSet<Acl>> {
        let mut resources =
            Vec::from_iter(self.resources().into_iter().map(|it| (it.0, Some(it.1))));
        if resources.is_empty() {
            resources.push((ANY, None));
        }
        let mut acls = SortedSet::new();
        for (resource_type, name) in resources {
            let is_cluster = resource_type == code(RESOURCE_TYPES, "cluster");
            let default_pattern = if is_cluster { ANY } else { default_pattern };
            let pattern = self.pattern_of(resource_type).unwrap_or(default_pattern);
            let request = filter(resource_type, name, pattern);
            let found = session.query(Route::Any, &request, &read);
            acls.extend(found.map_err(|error| error.context("cannot list ACLs"))?);
        }
        let (principals, operations) = (self.principals(), self.operations());
        acls.retain(|acl: &Acl| {
            (principals.is_empty() || principals.contains(&acl.principal))
                && (operations.is_empty() || operations.contains(&acl.operation))
                && (self.host.is_empty() || self.host.iter().any(|host| **host == *acl.host))
                && self.permission.as_ref().is_none_or(|it| code(PERMISSIONS, it) == acl.permission)
        });
        Ok(acls)
    }

    fn resources(&self) -> Vec<(i8, Str)> {
        let cluster = Vec::from_iter(self.cluster.then(|| "kafka-cluster".to_owned()));
        let names =
            [&self.topic, &self.group, &cluster, &self.transactional_id, &self.token, &self.user];
        let by_type = (ANY + 1..).zip(names);
        by_type
            .flat_map(|(code, it)| it.iter().map(move |name| (code, name.as_str().into())))
            .collect()
    }

    /// The cluster has one fixed name, so the option does not apply to it.
    fn pattern_of(&self, resource_type: i8) -> Option<i8> {
        let pattern = self.pattern.as_ref().map(|it| code(PATTERNS, it));
        pattern.filter(|_| resource_type != code(RESOURCE_TYPES, "cluster"))
    }

    fn principals(&self) -> Vec<Str> {
        let typed = |it: &String| if it.contains(':') { it.clone() } else { format!("User:{it}") };
        self.principal.iter().map(|it| typed(it).into()).collect()
    }

    fn operations(&self) -> Vec<i8> {
        self.operation.iter().map(|it| code(OPERATIONS, it)).collect()
    }
}

fn create(session: &mut Session, acls: &SortedSet<Acl>) -> Result<Report> {
    let creations = acls.iter().cloned().map(|acl| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.name,
        resource_pattern_type: acl.pattern,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission,
        ..Default::default()
    });
    let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
    let outcomes = session.write(Route::Controller, &request, &|response, _| {
        settled(response.results.iter().map(|it| check(it.error_code, &it.error_message)).collect())
    })?;
    Ok(conclude(session, acls, outcomes, true))
}

/// Deletes exactly these ACLs, and none that was created since they were confirmed.
fn delete(session: &mut Session, acls: &SortedSet<Acl>) -> Result<Report> {
    let filters = acls.iter().cloned().map(|acl| DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.name),
        pattern_type_filter: acl.pattern,
        principal_filter: Some(acl.principal),
        host_filter: Some(acl.host),
        operation: acl.operation,
        permission_type: acl.permission,
        ..Default::default()
    });
    let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
    let outcomes = session.write(Route::Controller, &request, &|response, _| {
        let outcomes = response.filter_results.iter().map(|result| {
            check(result.error_code, &result.error_message)?;
            result.matching_acls.iter().try_for_each(|it| check(it.error_code, &it.error_message))
        });
        settled(outcomes.collect())
    })?;
    Ok(conclude(session, acls, outcomes, false))
}

/// Fails with a retriable outcome, so that the whole idempotent request is repeated.
fn settled(outcomes: Vec<Result<()>>) -> Result<Vec<Result<()>>> {
    let retriable = outcomes.iter().filter_map(|it| it.clone().err()).find(|it| it.is_retriable());
    retriable.map_or(Ok(outcomes), Err)
}

fn conclude(
    session: &mut Session,
    acls: &SortedSet<Acl>,
    mut outcomes: Vec<Result<()>>,
    exist: bool,
) -> Report {
    outcomes.resize(acls.len(), Err(omitted()));
    let changed = || acls.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
    session.await_propagation(&filter(ANY, None, ANY), &|response| {
        read(response).map_or(true, |now| changed().all(|(acl, _)| now.contains(acl) == exist))
    });
    plan::applied(table(acls), if exist { "created" } else { "deleted" }, &outcomes)
}

fn filter(resource_type: i8, name: Option<Str>, pattern: i8) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: resource_type,
        resource_name_filter: name,
        pattern_type_filter: pattern,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    }
}

fn read(response: DescribeAclsResponse) -> Result<SortedSet<Acl>> {
    check(response.error_code, &response.error_message)?;
    let mut acls = SortedSet::new();
    for resource in response.resources {
        acls.extend(resource.acls.into_iter().map(|it| Acl {
            principal: it.principal,
            resource_type: resource.resource_type,
            name: resource.resource_name.clone(),
            pattern: resource.pattern_type,
            operation: it.operation,
            permission: it.permission_type,
            host: it.host,
        }));
    }
    Ok(acls)
}

fn table(acls: &SortedSet<Acl>) -> Table {
    let mut table = Table::new("acls", "principal permission operation resource name pattern host");
    for acl in acls {
        table.push(row![
            &*acl.principal,
            PERMISSIONS.name(acl.permission),
            OPERATIONS.name(acl.operation),
            RESOURCE_TYPES.name(acl.resource_type),
            &*acl.name,
            PATTERNS.name(acl.pattern),
            &*acl.host,
        ]);
    }
    table
}

fn code(names: Names, name: &str) -> i8 {
    names.code(name).expect("the argument parser accepts only listed names")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_expand_to_protocol_codes_and_the_cluster_stays_literal() {
        let selector = Selector {
            principal: vec!["alice".into(), "User:alice".into()],
            operation: vec!["Read".into(), "idempotent-write".into()],
            transactional_id: vec!["app-".into()],
            cluster: true,
            pattern: Some("prefixed".into()),
            ..Default::default()
        };
        let acls = selector.expand();
        let codes =
            acls.iter().map(|it| [it.resource_type, it.pattern, it.operation, it.permission]);
        assert_eq!(
            Vec::from_iter(codes),
            [[4, 3, 3, 3], [4, 3, 12, 3], [5, 4, 3, 3], [5, 4, 12, 3]]
        );
    }
}
