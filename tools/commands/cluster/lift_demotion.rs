//! `cluster lift-demotion`: overrules the controller's verdict on one broker (decision 0088).

use base::NodeId;
use clap::{Args, value_parser};
use client::{Result, requests};
use cluster_query::Quorum;
use protocol::health::Lift;

use crate::error::fatal;
use crate::moves;
use crate::report::{Report, Table, row};
use crate::session::{Route, Session};
use crate::terminal;

#[derive(Debug, Args)]
pub(crate) struct LiftDemotion {
    /// The broker.
    #[arg(value_name = "ID", value_parser = value_parser!(i32).range(0..))]
    broker: i32,
}

impl LiftDemotion {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let (id, mut request) = (self.broker, requests::describe_quorum());
        Lift { broker: NodeId(id), is_lifted: false }.write(&mut request.unknown_tags);
        let outcome = session.write(Route::Any, &request, &|response, _| {
            let outcome = Lift::read(&response.unknown_tags);
            Quorum::of_response(response).map(|_| outcome)
        })?;
        let Some(Lift { is_lifted, .. }) = outcome else {
            return Err(fatal(
                "the active controller runs Kafka or a release before 0.5.0; \
                 `cluster config --set corelane.demotion.mode=report` ends all demotions",
            ));
        };
        if is_lifted {
            terminal::note(&format!(
                "Broker {id} is not demoted for its present fault. If it has left any ISR, it \
                 rejoins once it has caught up. `cluster elect` then returns its leaders."
            ));
        } else {
            session.refresh(None)?;
            if !moves::registered_brokers(session).contains_key(&id) {
                return Err(fatal(format!("broker {id} does not exist")));
            }
        }
        let mut table = Table::new("brokers", "broker status");
        table.push(row![id, if is_lifted { "lifted" } else { "not-demoted" }]);
        Ok(table.into())
    }
}
