//! Authorization and authentication.

use std::path::Path;

use bytes::Bytes;
use client::Client;
use client::requests::LATEST;
use protocol::AlterUserScramCredentialsRequest;
use protocol::alter_user_scram_credentials_request::ScramCredentialUpsertion;

use super::trial::{Trial, successes};
use super::{acls, topics};
use crate::cluster::Secured;
use crate::suite::store::Measurement;

const AUTHORIZED_TOPICS: u64 = 20;
const AUTHORIZED_REQUESTS: u64 = 10_000;
const LOGINS: u64 = 2_000;
const MECHANISM: &str = "SCRAM-SHA-256";
/// Its number in requests.
const MECHANISM_TYPE: i8 = 1;
const LOGIN: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required \
                     username=\"bench\" password=\"bench\";";

/// ListOffsets for topics that one of this many ACLs allows.
pub(super) fn authorize(trial: &mut Trial<'_>, acls: u64) -> Result<Measurement, String> {
    let mut client = trial.connect()?;
    acls::create(&mut client, trial.scaled(acls) as usize)?;
    let names = topics::ensure(&mut client, acls::ALLOWED_PREFIX, AUTHORIZED_TOPICS)?;
    topics::list_offsets(trial, AUTHORIZED_REQUESTS, &names, LATEST)
}

/// A SASL listener without TLS, whose handshake would cost more than the login.
pub(super) fn scram(_: &Path) -> Result<Secured, String> {
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let server = [
        ("sasl.enabled.mechanisms", MECHANISM),
        ("sasl.mechanism.inter.broker.protocol", MECHANISM),
        ("listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config", LOGIN),
    ];
    Ok(Secured {
        protocol: "SASL_PLAINTEXT",
        server: server.map(owned).into(),
        client: [("sasl.mechanism", MECHANISM), ("sasl.jaas.config", LOGIN)].map(owned).into(),
        format_args: vec!["--add-scram".into(), format!("{MECHANISM}=[name=bench,password=bench]")],
    })
}

/// Connects, logs in as one of this many users, and disconnects.
pub(super) fn log_in(trial: &mut Trial<'_>, users: u64) -> Result<Measurement, String> {
    let user = |index| ScramCredentialUpsertion {
        name: format!("user{index}").into(),
        mechanism: MECHANISM_TYPE,
        iterations: 4_096,
        salt: Bytes::from_static(&[1; 32]),
        salted_password: Bytes::from_static(&[2; 32]),
        ..Default::default()
    };
    let mut client = trial.connect()?;
    for part in Vec::from_iter((1..trial.scaled(users)).map(user)).chunks(1_000) {
        let upsertions = part.to_vec();
        let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
        successes(client.call(&request)?.results.iter().map(|it| it.error_code))?;
    }
    let (address, settings) = trial.endpoint();
    trial.repeat(LOGINS, || Ok(Client::open(&address, &settings).map(|_| 1)?))
}
