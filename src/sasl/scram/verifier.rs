//! The server side.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use metadata::{ScramCredential, ScramUser};
use subtle::ConstantTimeEq as _;

use super::{MALFORMED, attributes, nonce, xor};
use crate::gs2;
use crate::hash::ScramMechanism;
use crate::mechanism::{
    Entropy, Environment, Failure, Identity, ServerExchange, ServerMechanism, ServerStep,
};
use crate::token::TokenKey;

/// The first message is kept outside the memory budget until the proof arrives.
const FIRST_MESSAGE_BYTES_MAX: usize = 4096;

/// A server for the users and delegation tokens in the metadata.
///
/// `bootstrap` is a user and password that it accepts only while it has no metadata: controllers
/// must authenticate each other before they can commit or load any.
pub fn server(
    mechanism: ScramMechanism,
    token_key: Option<TokenKey>,
    bootstrap: Option<(&str, &str)>,
    entropy: Entropy,
) -> Box<dyn ServerMechanism> {
    let bootstrap = bootstrap.map(|(user, password)| {
        let credential = mechanism.credential(password.as_bytes(), nonce(entropy).as_bytes());
        (user.to_owned(), Arc::new(credential))
    });
    Box::new(Arc::new(Server { mechanism, token_key, bootstrap, entropy }))
}

struct Server {
    mechanism: ScramMechanism,
    token_key: Option<TokenKey>,
    bootstrap: Option<(String, Arc<ScramCredential>)>,
    entropy: Entropy,
}

struct Exchange {
    server: Arc<Server>,
    challenge: Option<Challenge>,
}

/// What the proof is checked against.
struct Challenge {
    user: String,
    is_token: bool,
    /// Whether the credential came from the metadata.
    had_image: bool,
    binding: String,
    client_nonce: String,
    nonce: String,
    /// The start of `AuthMessage`.
    transcript: String,
}

impl ServerMechanism for Arc<Server> {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(Exchange { server: Arc::clone(self), challenge: None })
    }
}

impl ServerExchange for Exchange {
    fn step(&mut self, env: &mut Environment<'_>, token: &[u8]) -> Result<ServerStep, Failure> {
        let message = str::from_utf8(token).map_err(|_| MALFORMED)?;
        if let Some(challenge) = self.challenge.take() {
            let verified = self.server.verify(env, &challenge, message);
            return verified.map_err(|reason| Failure::of(&challenge.user, reason));
        }
        let (challenge, reply) = self.server.challenge(env, message)?;
        self.challenge = Some(challenge);
        Ok(ServerStep::Challenge(reply.into_bytes()))
    }
}

impl Server {
    fn challenge(
        &self,
        env: &mut Environment<'_>,
        message: &str,
    ) -> Result<(Challenge, String), Failure> {
        if message.len() > FIRST_MESSAGE_BYTES_MAX {
            return Err("the SCRAM message is too long".into());
        }
        let (authorization_id, bare) = gs2::split_header(message).ok_or(MALFORMED)?;
        let [user, client_nonce] = attributes(bare, ["n=", "r="]).ok_or(MALFORMED)?;
        let user = gs2::unescape(user).ok_or(MALFORMED)?;
        if authorization_id.is_some_and(|id| id != user) {
            return Err(Failure::of(&user, "the authorization id is another user"));
        }
        let is_token = bare.split(',').any(|field| field.eq_ignore_ascii_case("tokenauth=true"));
        let (credential, _) =
            self.look_up(env, &user, is_token).map_err(|reason| Failure::of(&user, reason))?;
        let nonce = format!("{client_nonce}{}", nonce(self.entropy));
        let salt = BASE64_STANDARD.encode(&credential.salt);
        let reply = format!("r={nonce},s={salt},i={}", credential.iterations);
        let challenge = Challenge {
            user,
            is_token,
            had_image: env.image.is_some(),
            binding: BASE64_STANDARD.encode(&message[..message.len() - bare.len()]),
            client_nonce: client_nonce.to_owned(),
            nonce,
            transcript: format!("{bare},{reply}"),
        };
        Ok((challenge, reply))
    }

    fn verify(
        &self,
        env: &mut Environment<'_>,
        challenge: &Challenge,
        message: &str,
    ) -> Result<ServerStep, &'static str> {
        let (signed, proof) = message.rsplit_once(",p=").ok_or(MALFORMED)?;
        let [binding, nonce] = attributes(signed, ["c=", "r="]).ok_or(MALFORMED)?;
        let proof = BASE64_STANDARD.decode(proof).map_err(|_| MALFORMED)?;
        // Older librdkafka versions repeat their own nonce in front of the combined one.
        let prefix = nonce.strip_suffix(&challenge.nonce);
        if binding != challenge.binding
            || !(prefix == Some("") || prefix == Some(&challenge.client_nonce))
        {
            return Err("the nonce or channel binding does not match");
        }
        // The credential may have been revoked since the challenge.
        let image = env.image.filter(|_| challenge.had_image);
        let env = &mut Environment { now: env.now, image, tokens: env.tokens };
        let (credential, identity) = self.look_up(env, &challenge.user, challenge.is_token)?;
        let transcript = format!("{},{signed}", challenge.transcript);
        let signature = self.mechanism.hmac(&credential.stored_key, transcript.as_bytes());
        let stored_key = self.mechanism.hash(&xor(&proof, &signature));
        if proof.len() != signature.len() || stored_key.ct_ne(&credential.stored_key).into() {
            return Err("wrong password");
        }
        let signature = self.mechanism.hmac(&credential.server_key, transcript.as_bytes());
        let reply = format!("v={}", BASE64_STANDARD.encode(signature));
        Ok(ServerStep::Done(Some(reply.into_bytes()), identity))
    }

    fn look_up(
        &self,
        env: &mut Environment<'_>,
        user: &str,
        is_token: bool,
    ) -> Result<(Arc<ScramCredential>, Identity), &'static str> {
        let Some(image) = env.image else {
            let own = self.bootstrap.as_ref().filter(|(name, _)| name == user && !is_token);
            let (_, credential) = own.ok_or("the credentials are not loaded yet")?;
            return Ok((Arc::clone(credential), Identity::user(user)));
        };
        if !is_token {
            let key = ScramUser { mechanism: self.mechanism.code(), name: user.into() };
            let credential = image.credentials().get(&key).ok_or("unknown user")?;
            return Ok((Arc::clone(credential), Identity::user(user)));
        }
        let key = self.token_key.as_ref().ok_or("delegation tokens are disabled")?;
        let token = image.tokens().get(user).ok_or("unknown delegation token")?;
        if token.expiration_timestamp < env.now.wall_ms {
            return Err("the delegation token has expired");
        }
        let name = token.owner.strip_prefix("User:").ok_or("the token's owner is not a user")?;
        let expires_ms = Some(token.expiration_timestamp);
        let identity = Identity { name: name.to_owned(), is_token, expires_ms };
        Ok((env.tokens.get(key, self.mechanism, &token.token_id), identity))
    }
}
