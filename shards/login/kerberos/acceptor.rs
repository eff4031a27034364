//! The server side of GSSAPI.

use std::sync::Arc;

use libgssapi::context::{SecurityContext as _, ServerCtx};
use libgssapi::credential::CredUsage;
use sasl::{
    Environment, Failure, Identity, KerberosRules, ServerExchange, ServerMechanism, ServerStep,
};

use super::credentials::{Credentials, default_realm};
use super::worker::{Offloaded, Worker};
use super::{Error, NO_SECURITY_LAYER, check_security_layer};
use crate::settings::{KERBEROS_MODULE, Settings};

const RULES: &str = "sasl.kerberos.principal.to.local.rules";

pub(crate) fn server(settings: &Settings<'_>) -> Result<Box<dyn ServerMechanism>, String> {
    let jaas = settings.options(&[KERBEROS_MODULE])?;
    let rules = KerberosRules::parse(settings.list(RULES));
    Ok(Box::new(Server {
        rules: Arc::new(rules.map_err(|error| format!("{RULES}: {error}"))?),
        credentials: Credentials::new(settings, &jaas, CredUsage::Accept)?,
        default_realm: default_realm().unwrap_or_default(),
        worker: Worker::start()?,
    }))
}

#[derive(Clone)]
struct Server {
    rules: Arc<KerberosRules>,
    credentials: Credentials,
    default_realm: String,
    worker: Worker,
}

struct Exchange {
    server: Server,
    context: Option<ServerCtx>,
    has_offered_layers: bool,
}

impl ServerMechanism for Server {
    fn start(&self) -> Box<dyn ServerExchange> {
        let mut exchange =
            Exchange { server: self.clone(), context: None, has_offered_layers: false };
        Box::new(self.worker.offload(move |token| exchange.step(token)))
    }
}

impl ServerExchange for Offloaded<ServerStep> {
    fn step(&mut self, _: &mut Environment<'_>, token: &[u8]) -> Result<ServerStep, Failure> {
        Ok(self.poll(token).transpose()?.unwrap_or(ServerStep::Pending))
    }
}

impl Exchange {
    fn step(&mut self, token: &[u8]) -> Result<ServerStep, Error> {
        let Server { rules, credentials, default_realm, .. } = &self.server;
        let context = match &mut self.context {
            Some(context) => context,
            None => self.context.insert(ServerCtx::new(Some(credentials.acquire()?))),
        };
        if !context.is_complete() {
            let reply = context.step(token, None)?.map(|it| it.to_vec()).unwrap_or_default();
            if !(reply.is_empty() && context.is_complete()) {
                return Ok(ServerStep::Challenge(reply));
            }
        }
        if !std::mem::replace(&mut self.has_offered_layers, true) {
            return Ok(ServerStep::Challenge(context.wrap(false, &NO_SECURITY_LAYER)?.to_vec()));
        }
        // As in Kafka, an authorization id in this message has no effect.
        check_security_layer(&context.unwrap(token)?)?;
        let principal = String::from_utf8(context.source_name()?.display_name()?.to_vec())?;
        let user = rules.user(&principal, default_realm);
        let user = user.ok_or(format!("{RULES} gives no user for {principal}"))?;
        Ok(ServerStep::Done(None, Identity::user(user)))
    }
}
