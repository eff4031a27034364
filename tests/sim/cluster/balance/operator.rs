//! The operator's requests, and the workload that shows every image to the checker.

use std::sync::Arc;

use bytes::Bytes;
use metadata::Resource;
use node::Message;
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::{ErrorCode, IncrementalAlterConfigsRequest};

use crate::cluster::actors::{Actor, Clients, Context, Next, Outcome, Pipeline, Progress, Target};
use crate::cluster::checkers::balance::Ledger;
use crate::violation::Violation;
use crate::workload::{Env, Event, Workload};

#[derive(Debug)]
pub(super) struct Operator(pub(super) Clients<Ledger>);

impl Workload<Message> for Operator {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        self.0.ledger.observe(env.world.now(), env.image())?;
        self.0.handle(env, event)
    }
}

/// Exits when the metadata has the value.
#[derive(Debug)]
pub(super) struct Configure {
    pub(super) node: usize,
    pub(super) resource: Resource,
    pub(super) key: &'static str,
    pub(super) value: &'static str,
}

impl Actor<Ledger> for Configure {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if cx.image.config(&self.resource, self.key) == Some(&Arc::from(self.value)) {
            return Next::Exit;
        }
        let (name, value) = (self.key.into(), Some(self.value.into()));
        let resources = vec![AlterConfigsResource {
            resource_type: self.resource.resource_type.code(),
            resource_name: (&*self.resource.name).into(),
            configs: vec![AlterableConfig { name, value, ..Default::default() }],
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        Next::Send(Pipeline::new(Target::Node(self.node), 1, &request))
    }

    fn on_responses(&mut self, _: &mut Context<'_, Ledger>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Retry(ErrorCode::NONE))
    }
}
