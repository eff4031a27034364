//! The client side of GSSAPI.

use std::sync::Arc;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext as _};
use libgssapi::credential::CredUsage;
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE};
use sasl::{ClientExchange, ClientMechanism, ClientStep};

use super::credentials::Credentials;
use super::worker::{Offloaded, Worker};
use super::{Error, NO_SECURITY_LAYER, check_security_layer};
use crate::settings::{KERBEROS_MODULE, Settings};

pub(crate) fn client(settings: &Settings<'_>) -> Result<Arc<dyn ClientMechanism>, String> {
    let jaas = settings.options(&[KERBEROS_MODULE])?;
    let configured = settings.require("sasl.kerberos.service.name");
    Ok(Arc::new(Client {
        service: jaas.get("serviceName").map_or(configured, Ok)?.to_owned(),
        credentials: Credentials::new(settings, &jaas, CredUsage::Initiate)?,
        worker: Worker::start()?,
    }))
}

struct Client {
    service: String,
    credentials: Credentials,
    worker: Worker,
}

struct Exchange {
    target: String,
    credentials: Credentials,
    context: Option<ClientCtx>,
    has_selected_layer: bool,
}

impl ClientMechanism for Client {
    fn name(&self) -> &'static str {
        "GSSAPI"
    }

    fn start(&self, host: &str) -> Box<dyn ClientExchange> {
        let mut exchange = Exchange {
            target: format!("{}@{host}", self.service),
            credentials: self.credentials.clone(),
            context: None,
            has_selected_layer: false,
        };
        Box::new(self.worker.offload(move |token| exchange.step(token)))
    }
}

impl ClientExchange for Offloaded<ClientStep> {
    fn step(&mut self, token: &[u8]) -> Result<ClientStep, String> {
        self.poll(token).unwrap_or(Ok(ClientStep::Pending))
    }
}

impl Exchange {
    fn step(&mut self, token: &[u8]) -> Result<ClientStep, Error> {
        let reply = match &mut self.context {
            None => {
                let target = Name::new(self.target.as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE))?;
                let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
                let credentials = Some(self.credentials.acquire()?);
                let context = ClientCtx::new(credentials, target, flags, Some(GSS_MECH_KRB5));
                self.context.insert(context).step(None, None)?
            }
            Some(context) if !context.is_complete() => context.step(Some(token), None)?,
            Some(_) if self.has_selected_layer => return Ok(ClientStep::Done),
            Some(context) => {
                check_security_layer(&context.unwrap(token)?)?;
                self.has_selected_layer = true;
                Some(context.wrap(false, &NO_SECURITY_LAYER)?)
            }
        };
        Ok(ClientStep::Send(reply.map(|it| it.to_vec()).unwrap_or_default()))
    }
}
