//! The requests for delegation tokens, which need a login.

use std::net::SocketAddr;

use client::{Client, ClientSettings};
use harness::{Member, Roles, reserve_ports};
use protocol::*;

use super::{SETTINGS, Sweep, launch_options, names};
use crate::servers::Server;

const PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT";
const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                     username=\"admin\" password=\"admin\" user_admin=\"admin\";";

/// Starts a node with a further listener for SASL, and returns that listener's address too.
pub(super) fn start_node() -> Result<(Server, SocketAddr), String> {
    let member = Member::reserve(1, Roles::Combined)?;
    let (plain, controller) =
        (member.address(), member.controller_address().ok_or("no controller")?);
    let sasl = SocketAddr::new(plain.ip(), reserve_ports(1)?);
    let listeners =
        format!("PLAINTEXT://{plain},CONTROLLER://{controller},SASL_PLAINTEXT://{sasl}");
    let own = [
        ("listeners", &*listeners),
        ("listener.security.protocol.map", PROTOCOLS),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", LOGIN),
        ("delegation.token.secret.key", "benchmark"),
    ];
    Ok((Server::start_as(member, &launch_options(), &[SETTINGS, &own].concat())?, sasl))
}

pub(super) fn measure(sweep: &mut Sweep<'_>, address: SocketAddr) -> Result<(), String> {
    let login = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", LOGIN),
    ];
    let login = login.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    let settings = ClientSettings::from_properties(&login.collect())?;
    sweep.through(Client::open(&address.to_string(), &settings)?, rows)
}

fn rows(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let (users, create) =
        (&names("user-", sweep.size), &mut CreateDelegationTokenRequest::default());
    set!(create, owner_principal_type = None; owner_principal_name = None;);
    for _ in users {
        sweep.call(3, &*create)?;
    }
    sweep.report("Creating the tokens")?;
    set!(create, renewers[it in users] {
        principal_type = "User".into(); principal_name = it.clone();
    });
    let token = sweep.measure(3, &*create)?.hmac;
    let describe = &mut DescribeDelegationTokenRequest::default();
    for user in users {
        let owner = describe.owners.get_or_insert_default().push_mut(Default::default());
        (owner.principal_type, owner.principal_name) = ("User".into(), user.clone());
    }
    sweep.measure(3, &*describe)?;
    measure!(sweep, DescribeDelegationTokenRequest 3 { owners = None; });
    measure!(sweep, RenewDelegationTokenRequest 2 { hmac = token.clone(); renew_period_ms = -1; });
    measure!(sweep, ExpireDelegationTokenRequest 2 { hmac = token; expiry_time_period_ms = -1; });
    Ok(())
}
