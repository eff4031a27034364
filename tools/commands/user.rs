//! `corelane user`.

mod listeners;

use std::io::{self, BufRead, IsTerminal, Read};

use base::SortedMap;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, value_parser};
use client::Result;
use protocol::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ErrorCode, Str,
};
use ring::rand::{SecureRandom, SystemRandom};
use sasl::{SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramMechanism};

use crate::error::{check, fatal, single};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, row};
use crate::session::{Route, Session};
use crate::terminal;

const SALT_BYTES: usize = 32;
const PASSWORD_BYTES_MAX: usize = 4 << 10;

/// Iteration counts by user and mechanism code.
type Credentials = SortedMap<(Str, i8), i32>;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Creates a user. Asks for the password, or reads it from the first line of standard input.
    Create(Create),
    /// Lists users and their mechanisms.
    List,
    /// Deletes a user's credentials. Its ACLs and quotas remain.
    Delete(Delete),
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The user name.
    user: String,
    /// The SASL mechanism.
    #[arg(short, long, default_value = "SCRAM-SHA-256", ignore_case = true)]
    #[arg(value_parser = mechanism())]
    mechanism: ScramMechanism,
    /// Iterations of the password hash.
    #[arg(long, default_value_t = SCRAM_ITERATIONS_MIN, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(i32)
        .range(i64::from(SCRAM_ITERATIONS_MIN)..=i64::from(SCRAM_ITERATIONS_MAX)))]
    iterations: i32,
    /// Change the password if the user exists.
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// The user name.
    user: String,
    /// Only the credential of this SASL mechanism.
    #[arg(short, long, ignore_case = true, value_parser = mechanism())]
    mechanism: Option<ScramMechanism>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        let existing = session.query(Route::Any, &describe_all(), &read);
        let existing = existing.map_err(|error| error.context("cannot list users"))?;
        match self {
            Self::Create(action) => action.run(session, &existing),
            Self::List => Ok(table(&existing).into()),
            Self::Delete(action) => action.run(session, existing),
        }
    }
}

impl Create {
    fn run(&self, session: &mut Session, existing: &Credentials) -> Result<Report> {
        let key = (Str::from(&*self.user), self.mechanism.code());
        if existing.contains_key(&key) && !self.replace {
            return Err(fatal(format!(
                "user {:?} exists; --replace changes its password",
                self.user
            )));
        }
        let (password, mut salt) = (read_password()?, vec![0; SALT_BYTES]);
        SystemRandom::new().fill(&mut salt).map_err(|_| fatal("cannot generate a salt"))?;
        let salted = self.mechanism.salted_password(password.as_bytes(), &salt, self.iterations);
        let upsertions = vec![ScramCredentialUpsertion {
            name: key.0.clone(),
            mechanism: key.1,
            iterations: self.iterations,
            salt: salt.into(),
            salted_password: salted.into(),
            ..Default::default()
        }];
        alter(
            session,
            &key,
            &AlterUserScramCredentialsRequest { upsertions, ..Default::default() },
        )?;
        if self.replace && existing.keys().any(|it| it.0 == key.0 && it.1 != key.1) {
            terminal::note("Warning: the user's other SCRAM mechanism keeps its password");
        }
        listeners::warn_unless_enabled(session, self.mechanism);
        let status = if existing.contains_key(&key) { "replaced" } else { "created" };
        Ok(plan::all_applied(table(&[(key, self.iterations)].into()), status))
    }
}

impl Delete {
    fn run(&self, session: &mut Session, mut credentials: Credentials) -> Result<Report> {
        credentials.retain(|(user, code), _| {
            **user == *self.user && self.mechanism.is_none_or(|it| it.code() == *code)
        });
        if credentials.is_empty() {
            let mechanism = self.mechanism.map_or("SCRAM", ScramMechanism::name);
            return Err(fatal(format!("{mechanism} user {:?} does not exist", self.user)));
        }
        let table = table(&credentials);
        if !self.confirmation.approves(&table, &format!("delete user {:?}", self.user))? {
            return Ok(plan::unapplied(table));
        }
        // A request may name each user only once.
        let outcomes = credentials.keys().map(|key| {
            let (name, mechanism) = key.clone();
            let deletions = vec![ScramCredentialDeletion { name, mechanism, ..Default::default() }];
            alter(
                session,
                key,
                &AlterUserScramCredentialsRequest { deletions, ..Default::default() },
            )
        });
        Ok(plan::applied(table, "deleted", &Vec::from_iter(outcomes)))
    }
}

fn alter(
    session: &mut Session,
    key: &(Str, i8),
    request: &AlterUserScramCredentialsRequest,
) -> Result<()> {
    session.write(Route::Controller, request, &|response, is_repeated| {
        let result = single(response.results)?;
        match result.error_code {
            ErrorCode::RESOURCE_NOT_FOUND if is_repeated => Ok(()),
            code => check(code, &result.error_message),
        }
    })?;
    let iterations = request.upsertions.first().map(|it| &it.iterations);
    session.await_propagation(&describe_all(), &|it| {
        read(it).map_or(true, |now| now.get(key) == iterations)
    });
    Ok(())
}

/// A password is never an argument, which other users of the machine could read.
fn read_password() -> Result<String> {
    let failed = |error: io::Error| fatal(format!("cannot read the password: {error}"));
    let password = if io::stdin().is_terminal() {
        let password = rpassword::prompt_password("Password: ").map_err(failed)?;
        if password != rpassword::prompt_password("Repeat the password: ").map_err(failed)? {
            return Err(fatal("the passwords differ"));
        }
        password
    } else {
        let input = text_file::decode_stream(io::stdin()).take(PASSWORD_BYTES_MAX as u64 + 2);
        let mut line = Vec::new();
        io::BufReader::new(input).read_until(b'\n', &mut line).map_err(failed)?;
        text_file::decode(&line).map_err(failed)?.trim_end_matches('\n').to_owned()
    };
    if password.trim() != password {
        terminal::note("Warning: the password starts or ends with a space, which is part of it");
    }
    match password.len() {
        1..=PASSWORD_BYTES_MAX => Ok(password),
        _ => Err(fatal(format!("expected a password of 1 to {PASSWORD_BYTES_MAX} bytes as input"))),
    }
}

/// A null list also selects all users, but Kafka 4.4.0 then sends no response to a denied request.
fn describe_all() -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest { users: Some(Vec::new()), ..Default::default() }
}

fn read(response: DescribeUserScramCredentialsResponse) -> Result<Credentials> {
    check(response.error_code, &response.error_message)?;
    let mut credentials = Credentials::new();
    for user in response.results {
        check(user.error_code, &user.error_message)?;
        for it in user.credential_infos {
            credentials.insert((user.user.clone(), it.mechanism), it.iterations);
        }
    }
    Ok(credentials)
}

fn table(credentials: &Credentials) -> Table {
    let mut table = Table::new("users", "user mechanism iterations");
    for ((user, code), iterations) in credentials {
        let mechanism = ScramMechanism::of_code(*code).map(ScramMechanism::name);
        table.push(row![&**user, mechanism, *iterations]);
    }
    table
}

fn mechanism() -> impl TypedValueParser<Value = ScramMechanism> {
    PossibleValuesParser::new(["SCRAM-SHA-256", "SCRAM-SHA-512"])
        .try_map(|name| ScramMechanism::of_name(&name.to_uppercase()).ok_or("unknown mechanism"))
}
