//! The client side.

use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use subtle::ConstantTimeEq as _;

use super::{MALFORMED, attributes, nonce, xor};
use crate::gs2;
use crate::hash::{SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramMechanism};
use crate::mechanism::{ClientExchange, ClientMechanism, ClientStep, Entropy};

/// A client. For a delegation token, the user is its id and the password its HMAC in Base64.
pub fn client(
    mechanism: ScramMechanism,
    (user, password): (&str, &str),
    is_token: bool,
    entropy: Entropy,
) -> Arc<dyn ClientMechanism> {
    let (user, password, salted) = (gs2::escape(user), password.to_owned(), OnceLock::new());
    Arc::new(Arc::new(Client { mechanism, user, password, is_token, entropy, salted }))
}

struct Client {
    mechanism: ScramMechanism,
    user: String,
    password: String,
    is_token: bool,
    entropy: Entropy,
    /// The first salt and iterations, and their salted password. All brokers send the same.
    salted: OnceLock<(Vec<u8>, i32, Vec<u8>)>,
}

struct Exchange {
    client: Arc<Client>,
    nonce: String,
    stage: Stage,
}

enum Stage {
    Start,
    AwaitingChallenge { bare: String },
    AwaitingSignature { expected: String },
}

impl ClientMechanism for Arc<Client> {
    fn name(&self) -> &'static str {
        self.mechanism.name()
    }

    fn start(&self, _: &str) -> Box<dyn ClientExchange> {
        let (client, nonce) = (Arc::clone(self), nonce(self.entropy));
        Box::new(Exchange { client, nonce, stage: Stage::Start })
    }
}

impl ClientExchange for Exchange {
    fn step(&mut self, token: &[u8]) -> Result<ClientStep, String> {
        let message = str::from_utf8(token).map_err(|_| MALFORMED)?;
        let (reply, stage) = match &self.stage {
            Stage::Start => {
                let extension = if self.client.is_token { ",tokenauth=true" } else { "" };
                let bare = format!("n={},r={}{extension}", self.client.user, self.nonce);
                (format!("n,,{bare}"), Stage::AwaitingChallenge { bare })
            }
            Stage::AwaitingChallenge { bare } => self.prove(bare, message)?,
            Stage::AwaitingSignature { expected } => {
                let [signature] = attributes(message, ["v="]).ok_or(MALFORMED)?;
                if signature.as_bytes().ct_ne(expected.as_bytes()).into() {
                    return Err("the server's SCRAM signature is wrong".to_owned());
                }
                return Ok(ClientStep::Done);
            }
        };
        self.stage = stage;
        Ok(ClientStep::Send(reply.into_bytes()))
    }
}

impl Exchange {
    fn prove(&self, bare: &str, challenge: &str) -> Result<(String, Stage), &'static str> {
        let [nonce, salt, iterations] =
            attributes(challenge, ["r=", "s=", "i="]).ok_or(MALFORMED)?;
        let salt = BASE64_STANDARD.decode(salt).map_err(|_| MALFORMED)?;
        let iterations = iterations.parse().map_err(|_| MALFORMED)?;
        if !(SCRAM_ITERATIONS_MIN..=SCRAM_ITERATIONS_MAX).contains(&iterations) {
            return Err("the server's SCRAM iteration count is out of range");
        }
        if !nonce.starts_with(&self.nonce) {
            return Err("the server's SCRAM nonce does not match");
        }
        let (mechanism, salted) = (self.client.mechanism, self.client.salted(salt, iterations));
        let (stored_key, server_key) = mechanism.keys(&salted);
        let signed = format!("c=biws,r={nonce}");
        let transcript = format!("{bare},{challenge},{signed}");
        let signature = mechanism.hmac(&stored_key, transcript.as_bytes());
        let proof = BASE64_STANDARD.encode(xor(&mechanism.client_key(&salted), &signature));
        let expected = BASE64_STANDARD.encode(mechanism.hmac(&server_key, transcript.as_bytes()));
        Ok((format!("{signed},p={proof}"), Stage::AwaitingSignature { expected }))
    }
}

impl Client {
    fn salted(&self, salt: Vec<u8>, iterations: i32) -> Vec<u8> {
        if let Some((cached_salt, cached_iterations, salted)) = self.salted.get()
            && (cached_salt, *cached_iterations) == (&salt, iterations)
        {
            return salted.clone();
        }
        let salted = self.mechanism.salted_password(self.password.as_bytes(), &salt, iterations);
        self.salted.get_or_init(|| (salt, iterations, salted.clone()));
        salted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    /// The client of the example in RFC 7677, and its response to a challenge.
    fn challenged(nonce: &str, iterations: i32) -> (Exchange, Result<ClientStep, String>) {
        let client = Arc::new(Client {
            mechanism: ScramMechanism::Sha256,
            user: "user".into(),
            password: "pencil".into(),
            is_token: false,
            entropy: |_| (),
            salted: OnceLock::new(),
        });
        let mut exchange = Exchange { client, nonce: NONCE[..20].into(), stage: Stage::Start };
        exchange.step(b"").unwrap();
        let challenge = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}");
        let step = exchange.step(challenge.as_bytes());
        (exchange, step)
    }

    #[test]
    fn proof_and_signature_match_rfc_7677() {
        let (mut exchange, Ok(ClientStep::Send(proof))) = challenged(NONCE, 4096) else { panic!() };
        assert!(proof.ends_with(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert!(exchange.step(b"v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").is_err());
        let step = exchange.step(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert!(matches!(step, Ok(ClientStep::Done)));
    }

    #[test]
    fn a_foreign_nonce_and_extreme_iterations_are_rejected() {
        for (nonce, iterations) in [("other", 4096), (NONCE, 4095), (NONCE, 16_385)] {
            assert!(challenged(nonce, iterations).1.is_err(), "{nonce} {iterations}");
        }
    }
}
