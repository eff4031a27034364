//! The changes of `cluster quorum` (KIP-853).

use base::Uuid;
use clap::{Args, Subcommand, value_parser};
use client::{Error, Result, join_address};
use cluster_query::Quorum;
use cluster_state::VOTER_LAG_MS_MAX;
use protocol::add_raft_voter_request::Listener;
use protocol::describe_quorum_response::ReplicaState;
use protocol::update_features_request::FeatureUpdateKey;
use protocol::{
    AddRaftVoterRequest, ErrorCode, RemoveRaftVoterRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest,
};

use crate::error::{check, fatal, has_code};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, row};
use crate::session::{Route, Session};
use crate::terminal;

const STATIC_QUORUM: &str = "the quorum is static; `cluster quorum make-dynamic` converts it";

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Makes a running controller, which observes the quorum, a voter.
    AddVoter(Add),
    /// Makes a voter an observer.
    RemoveVoter(Remove),
    /// Converts a static quorum, so that its voters can change. This cannot be undone.
    MakeDynamic(Confirmation),
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Its node.id.
    #[arg(value_name = "ID", value_parser = value_parser!(i32).range(0..))]
    node: i32,
    /// Its advertised controller listeners, separated by commas. The name defaults to that of the
    /// leader's.
    #[arg(long, required = true, value_name = "[NAME://]HOST:PORT", value_delimiter = ',')]
    #[arg(value_parser = parse_endpoint)]
    endpoint: Vec<Listener>,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Its node.id.
    #[arg(value_name = "ID", value_parser = value_parser!(i32).range(0..))]
    node: i32,
    /// Also delete the controller's registration, which restricts feature upgrades. Stop the node
    /// first, or it registers again.
    #[arg(long)]
    unregister: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Action {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.refresh(Some(&[]))?;
        // A voter that has just crashed must not count towards the remaining majority.
        let read =
            if matches!(self, Self::RemoveVoter(_)) { Quorum::confirm } else { Quorum::describe };
        let quorum = read(session).map_err(|it| it.context("cannot describe the quorum"))?;
        match self {
            Self::AddVoter(action) => action.run(session, &quorum),
            Self::RemoveVoter(action) => action.run(session, &quorum),
            Self::MakeDynamic(confirmation) => make_dynamic(session, &quorum, *confirmation),
        }
    }
}

impl Add {
    fn run(&self, session: &mut Session, quorum: &Quorum) -> Result<Report> {
        let (id, mut table) = (self.node, Table::new("voters", "node directory_id endpoints"));
        // The leader still lists the replicas that a node had before its disk was replaced.
        let replicas = quorum.replicas().filter(|it| it.replica_id == id);
        let latest = replicas.max_by_key(|it| it.last_fetch_timestamp);
        let directory = match (voter(quorum, id), latest) {
            _ if is_static(quorum) => return Err(fatal(STATIC_QUORUM)),
            (Some(voter), Some(it)) if voter.replica_directory_id == it.replica_directory_id => {
                return Ok(plan::unapplied(table));
            }
            (Some(_), _) => Err("is a voter with another directory id; remove that voter first"),
            (None, Some(it)) if is_current(quorum, it) => Ok(it.replica_directory_id),
            (None, Some(_)) => Err("has not caught up with the quorum"),
            (None, None) => Err("does not observe the quorum; start it first"),
        };
        let directory = directory.map_err(|cause| fatal(format!("node {id} {cause}")))?;
        let listeners = self.listeners(quorum)?;
        let endpoints = listeners
            .iter()
            .map(|it| format!("{}://{}", it.name, join_address(&it.host, it.port.into())));
        table.push(row![id, directory.to_string(), Vec::from_iter(endpoints)]);
        if !self.confirmation.approves(&table, &format!("make node {id} a voter"))? {
            return Ok(plan::unapplied(table));
        }
        let request = AddRaftVoterRequest {
            cluster_id: session.metadata.cluster_id.clone(),
            timeout_ms: session.write_timeout_ms(),
            voter_id: id,
            voter_directory_id: directory,
            listeners,
            ..Default::default()
        };
        let result = session.write(Route::Any, &request, &|it, is_repeated| match it.error_code {
            ErrorCode::DUPLICATE_VOTER if is_repeated => Ok(()),
            code => check(code, &it.error_message),
        });
        let result = result.map_err(|error| match has_code(&error, ErrorCode::REQUEST_TIMED_OUT) {
            true => error.hint("the leader must reach a controller at that endpoint"),
            false if has_code(&error, ErrorCode::INVALID_REQUEST) => {
                error.hint("the endpoint must be a controller listener of that node")
            }
            false => explain(error),
        });
        Ok(plan::applied(table, "added", &[result]))
    }

    fn listeners(&self, quorum: &Quorum) -> Result<Vec<Listener>> {
        let leader = quorum.nodes.iter().find(|it| it.node_id == quorum.state.leader_id);
        let names = Vec::from_iter(leader.iter().flat_map(|it| &it.listeners).map(|it| &it.name));
        let mut listeners = self.endpoint.clone();
        for listener in &mut listeners {
            if listener.name.is_empty() {
                let [name] = names[..] else {
                    return Err(fatal("--endpoint needs a listener name: NAME://HOST:PORT"));
                };
                listener.name = name.clone();
            }
            // The leader would reach that voter, and take it for the new one.
            let mut taken = quorum.nodes.iter().filter(|node| {
                node.listeners
                    .iter()
                    .any(|it| (&it.host, it.port) == (&listener.host, listener.port))
            });
            if let Some(node) = taken.find(|it| it.node_id != self.node) {
                return Err(fatal(format!("that endpoint belongs to voter {}", node.node_id)));
            }
        }
        match names.first() {
            Some(name) if !listeners.iter().any(|it| names.contains(&&it.name)) => {
                Err(fatal(format!("--endpoint must include the quorum's listener, {name}")))
            }
            _ => Ok(listeners),
        }
    }
}

impl Remove {
    fn run(&self, session: &mut Session, quorum: &Quorum) -> Result<Report> {
        let (id, mut table) = (self.node, Table::new("voters", "node directory_id"));
        let directory = voter(quorum, id).map(|it| it.replica_directory_id);
        let count = quorum.state.current_voters.iter().filter(|it| it.replica_id != id).count();
        let lagging = Vec::from_iter(quorum.lagging.iter().filter(|it| **it != id));
        match directory {
            None if !self.unregister => return Err(fatal(format!("node {id} is not a voter"))),
            None => {}
            Some(_) if is_static(quorum) => return Err(fatal(STATIC_QUORUM)),
            Some(_) if count == 0 => return Err(fatal(format!("node {id} is the only voter"))),
            Some(_) if 2 * lagging.len() >= count => {
                return Err(fatal(format!(
                    "the quorum would lose its majority, because voter {} is down or lagging; \
                     restart or remove that one first",
                    lagging[0]
                )));
            }
            Some(_) => {}
        }
        table.push(row![id, directory.map(|it| it.to_string())]);
        if !self.confirmation.approves(&table, &format!("remove node {id} from the quorum"))? {
            return Ok(plan::unapplied(table));
        }
        let mut result = directory.map_or(Ok(()), |it| remove(session, id, it));
        if self.unregister {
            result = result.and_then(|()| unregister(session, id, directory.is_some()));
        }
        Ok(plan::applied(
            table,
            if self.unregister { "unregistered" } else { "removed" },
            &[result],
        ))
    }
}

fn remove(session: &mut Session, voter_id: i32, voter_directory_id: Uuid) -> Result<()> {
    let cluster_id = session.metadata.cluster_id.clone();
    let request =
        RemoveRaftVoterRequest { cluster_id, voter_id, voter_directory_id, ..Default::default() };
    let result = session.write(Route::Any, &request, &|it, is_repeated| match it.error_code {
        ErrorCode::VOTER_NOT_FOUND if is_repeated => Ok(()),
        code => check(code, &it.error_message),
    });
    result.map_err(explain)
}

fn unregister(session: &mut Session, controller_id: i32, was_voter: bool) -> Result<()> {
    let request = UnregisterControllerRequest { controller_id, ..Default::default() };
    let result = session.write(Route::Any, &request, &|it, is_repeated| match it.error_code {
        ErrorCode::CONTROLLER_ID_NOT_REGISTERED if is_repeated || was_voter => Ok(()),
        code => check(code, &it.error_message),
    });
    result.map_err(|error| error.context(format!("cannot unregister controller {controller_id}")))
}

fn make_dynamic(
    session: &mut Session,
    quorum: &Quorum,
    confirmation: Confirmation,
) -> Result<Report> {
    let mut table = Table::new("features", "feature previous new");
    if is_static(quorum) {
        table.push(row!["kraft.version", 0, 1]);
    }
    if !confirmation.approves(&table, "convert the quorum for good")? {
        return Ok(plan::unapplied(table));
    }
    let update = FeatureUpdateKey {
        feature: "kraft.version".into(),
        max_version_level: 1,
        ..Default::default()
    };
    let (feature_updates, timeout_ms) = (vec![update], session.write_timeout_ms());
    let request = UpdateFeaturesRequest { feature_updates, timeout_ms, ..Default::default() };
    let result = session.write(Route::Controller, &request, &|response, _| {
        check(response.error_code, &response.error_message)?;
        response.results.iter().try_for_each(|it| check(it.error_code, &it.error_message))
    });
    if result.is_ok() {
        terminal::note(
            "Replace controller.quorum.voters with controller.quorum.bootstrap.servers on every \
             node before you change the voters.",
        );
    }
    Ok(plan::applied(table, "upgraded", &[result]))
}

fn voter(quorum: &Quorum, id: i32) -> Option<&ReplicaState> {
    quorum.state.current_voters.iter().find(|it| it.replica_id == id)
}

/// The voters of a static quorum have no directory ids.
fn is_static(quorum: &Quorum) -> bool {
    quorum.state.current_voters.iter().any(|it| it.replica_directory_id.is_zero())
}

fn is_current(quorum: &Quorum, replica: &ReplicaState) -> bool {
    quorum.age_ms(replica.last_caught_up_timestamp).is_some_and(|it| it <= VOTER_LAG_MS_MAX)
}

fn explain(error: Error) -> Error {
    if has_code(&error, ErrorCode::UNSUPPORTED_VERSION) { error.hint(STATIC_QUORUM) } else { error }
}

fn parse_endpoint(text: &str) -> std::result::Result<Listener, &'static str> {
    let name = text.split_once("://").map_or("", |it| it.0).trim().to_ascii_uppercase();
    let address = client::parse_address(text)?;
    let (host, port) = address.rsplit_once(':').ok_or("expected HOST:PORT")?;
    let (host, port) =
        (host.trim_matches(['[', ']']), port.parse().map_err(|_| "expected a port")?);
    Ok(Listener { name: name.into(), host: host.into(), port, ..Default::default() })
}
