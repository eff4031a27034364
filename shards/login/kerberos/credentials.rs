//! Maps the options of `Krb5LoginModule` to the library's credentials.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, OidSet};
use sasl::jaas::Module;

use super::Error;
use crate::settings::Settings;

/// Lists the variables that earlier executions of this process have set.
const EXPORTED: &str = "CORELANE_KERBEROS_VARIABLES";

#[derive(Clone)]
pub(super) struct Credentials {
    principal: Option<String>,
    usage: CredUsage,
}

impl Credentials {
    /// Fails unless the credentials can be acquired now.
    pub(super) fn new(
        settings: &Settings<'_>,
        jaas: &Module,
        usage: CredUsage,
    ) -> Result<Self, String> {
        let principal = jaas.get("principal").filter(|it| *it != "*");
        let keytab = jaas.get("keyTab").filter(|_| jaas.is_set("useKeyTab"));
        let cache = format!("MEMORY:{}", principal.unwrap_or_default());
        let mut variables = match (usage, keytab) {
            (CredUsage::Accept, _) => vec![("KRB5_KTNAME", keytab)],
            (_, Some(_)) => vec![("KRB5_CLIENT_KTNAME", keytab), ("KRB5CCNAME", Some(&*cache))],
            (_, None) => vec![("KRB5CCNAME", jaas.get("ticketCache"))],
        };
        variables.push(("KRB5_CONFIG", settings.java.get("java.security.krb5.conf")));
        export(variables.into_iter().filter_map(|(name, value)| Some((name, value?))))?;
        let credentials = Self { principal: principal.map(str::to_owned), usage };
        credentials.acquire().map_err(|error| {
            let principal = principal.unwrap_or("any principal");
            format!("no Kerberos credentials for {principal}: {error}")
        })?;
        Ok(credentials)
    }

    /// Blocks. The library rereads the keytab, and renews tickets from it.
    pub(super) fn acquire(&self) -> Result<Cred, Error> {
        let name = self.principal.as_deref().map(principal_name).transpose()?;
        let mechanisms = OidSet::singleton(GSS_MECH_KRB5)?;
        Ok(Cred::acquire(name.as_ref(), None, self.usage, Some(&mechanisms))?)
    }
}

pub(super) fn default_realm() -> Option<String> {
    let name = principal_name("user").ok()?.canonicalize(Some(GSS_MECH_KRB5)).ok()?;
    Some(name.to_string().split_once('@')?.1.to_owned())
}

fn principal_name(principal: &str) -> Result<Name, Error> {
    Ok(Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?)
}

/// The binding selects keytabs only through the environment, which a process with threads cannot
/// change safely. So the process replaces itself, and keeps its id and arguments.
fn export<'a>(variables: impl Iterator<Item = (&'a str, &'a str)>) -> Result<(), String> {
    let mut exported = env::var(EXPORTED).unwrap_or_default();
    let mut command = Command::new(env::current_exe().map_err(|it| it.to_string())?);
    for (name, value) in variables.filter(|(name, value)| env::var(name).as_deref() != Ok(value)) {
        if exported.split(',').any(|it| it == name) {
            return Err(format!(
                "{value}: all listeners must share one keyTab, and all outbound connections one \
                 keyTab and principal"
            ));
        }
        exported.extend([",", name]);
        command.env(name, value);
    }
    if command.get_envs().next().is_none() {
        return Ok(());
    }
    let error = command.args(env::args_os().skip(1)).env(EXPORTED, exported).exec();
    Err(format!("cannot restart with the Kerberos environment: {error}"))
}
