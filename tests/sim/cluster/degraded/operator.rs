//! The client with which a script sends single admin requests.

use base::Duration;
use bytes::Bytes;
use node::Message;
use protocol::Request;

use crate::client::{Client, Disconnect};
use crate::cluster::stages::ClusterRun;
use crate::operations::{decode_response, frame};
use crate::violation::Violation;
use crate::workload::{Env, Event, Workload};

const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Operator {
    client: Client<()>,
    response: Option<Bytes>,
}

impl Workload<Message> for Operator {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        if let Event::Socket(socket, event) = event
            && self.client.owns(*socket)
            && let Some(((), response)) = self.client.handle(&mut env.world, event)?.pop()
        {
            self.response = Some(response);
        }
        Ok(())
    }
}

/// Sends a request on a new connection. Returns `None` if no response arrives in time.
pub(super) fn call<R: Request>(
    run: &mut ClusterRun<Operator>,
    node: usize,
    version: i16,
    request: &R,
) -> Result<Option<R::Response>, Violation> {
    let (client, world) = (&mut run.workload.0.client, &mut run.env.world);
    client.connect(world, node);
    client.enqueue(world.now(), &frame(1, version, request), Some(()));
    client.flush(world);
    run.run_until(TIMEOUT, |run| run.workload.0.response.is_some())?;
    run.workload.0.client.disconnect(&mut run.env.world, Disconnect::Close);
    run.workload.0.response.take().map(|it| decode_response::<R>(&it, version)).transpose()
}
