//! PLAIN (RFC 4616).

use std::sync::Arc;

use base::SortedMap;
use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq as _;

use crate::mechanism::{
    ClientExchange, ClientMechanism, Environment, Failure, Identity, ServerExchange,
    ServerMechanism, ServerStep, SingleMessage,
};

/// A server that accepts these users and passwords.
pub fn server<'a>(users: impl IntoIterator<Item = (&'a str, &'a str)>) -> Box<dyn ServerMechanism> {
    let users = users.into_iter().map(|(user, password)| (user.to_owned(), hash(password)));
    Box::new(Server(Arc::new(users.collect())))
}

/// A client.
pub fn client(user: &str, password: &str) -> Arc<dyn ClientMechanism> {
    Arc::new(Client(format!("\0{user}\0{password}").into_bytes()))
}

/// Hashes are compared, so that timing does not reveal a password's length.
fn hash(password: &str) -> Digest {
    digest(&SHA256, password.as_bytes())
}

#[derive(Clone)]
struct Server(Arc<SortedMap<String, Digest>>);

impl ServerMechanism for Server {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(self.clone())
    }
}

impl ServerExchange for Server {
    fn step(&mut self, _: &mut Environment<'_>, token: &[u8]) -> Result<ServerStep, Failure> {
        let fields: Vec<&str> = str::from_utf8(token).unwrap_or("").splitn(4, '\0').collect();
        let [authorization_id, user, password] = fields[..] else {
            return Err("malformed PLAIN message".into());
        };
        let given = hash(password);
        let reason = match self.0.get(user) {
            _ if user.is_empty() || password.is_empty() => "empty user name or password",
            None => "unknown user",
            Some(known) if known.as_ref().ct_ne(given.as_ref()).into() => "wrong password",
            _ if !["", user].contains(&authorization_id) => "the authorization id is another user",
            _ => return Ok(ServerStep::Done(Some(Vec::new()), Identity::user(user))),
        };
        Err(Failure::of(user, reason))
    }
}

struct Client(Vec<u8>);

impl ClientMechanism for Client {
    fn name(&self) -> &'static str {
        "PLAIN"
    }

    fn start(&self, _: &str) -> Box<dyn ClientExchange> {
        Box::new(SingleMessage(Some(self.0.clone())))
    }
}
