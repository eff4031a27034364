//! SASL: the frames of a login in both directions, and the texts that its parsers read.

use std::sync::{Arc, LazyLock};

use base::{Duration, Instant, Now, Random};
use bytes::Bytes;
use sasl::{
    ClientLogin, ClientMechanism, EnabledMechanism, Environment, KerberosRules, ListenerSasl,
    LoginStep, Reply, ScramMechanism, ServerSession, bearer, jaas, plain, scram,
};

use crate::mutate;

const PASSWORD: &str = "the-password";

static LISTENER: LazyLock<Arc<ListenerSasl>> = LazyLock::new(|| {
    let user = ("user", PASSWORD);
    let scram = scram::server(ScramMechanism::Sha256, None, Some(user), |_| ());
    let mechanisms = [("PLAIN", plain::server([user])), ("SCRAM-SHA-256", scram)]
        .map(|(name, server)| EnabledMechanism { name, server, session_ms_max: 0 })
        .into();
    Arc::new(ListenerSasl { mechanisms, frame_bytes_max: 1024, failure_delay: Duration::ZERO })
});

/// The first pair has the right password.
static CLIENTS: LazyLock<[[Arc<dyn ClientMechanism>; 2]; 2]> = LazyLock::new(|| {
    [PASSWORD, "guess"].map(|password| {
        let scram = scram::client(ScramMechanism::Sha256, ("user", password), false, |_| ());
        [plain::client("user", password), scram]
    })
});

/// Runs a login with some mutated frames. Returns whether it succeeded.
pub(crate) fn fuzz_login(random: &mut Random) -> bool {
    let is_guessing = random.chance(30);
    let client = &CLIENTS[usize::from(is_guessing)][random.below(2) as usize];
    let mut login = ClientLogin::new(&**client, "host", "fuzz".into());
    let mut session = ServerSession::new(Arc::clone(&LISTENER));
    let now = Now { mono: Instant::ZERO, wall_ms: 0 };
    let env = &mut Environment { now, image: None, tokens: &mut Default::default() };
    let mut transmit = |frame: Bytes| {
        let mut frame = frame[4..].to_vec();
        if random.chance(30) {
            mutate(random, &mut frame);
        }
        Bytes::from(frame)
    };
    let mut step = login.poll();
    while let Ok(LoginStep::Send(request)) = step {
        step = match session.on_frame(env, &transmit(request)) {
            Reply::Continue(response) => login.on_response(transmit(response)),
            Reply::Authenticated(response, identity) => {
                assert!(!is_guessing && identity.name == "user", "{identity:?} logged in");
                return login.on_response(transmit(response)).is_ok();
            }
            Reply::Failed(..) | Reply::Pending => break,
        };
    }
    assert!(!session.admits(now.mono, &[0; 16]), "Produce is admitted without a login");
    false
}

/// Parses a mutated JAAS file, Kerberos rule or OAUTHBEARER message. Returns whether it was valid.
pub(crate) fn fuzz_text(random: &mut Random) -> bool {
    let choice = random.below(100);
    let mut mutated = |text: &str| {
        let mut bytes = text.as_bytes().to_vec();
        mutate(random, &mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    };
    match choice {
        // Compiling a rule is slow.
        0 => KerberosRules::parse([&*mutated("RULE:[2:$1@$0](.*@R)s/(.*)@.*/$1/g/L")])
            .is_ok_and(|rules| rules.user(&mutated("Kafka/host@R"), "R").is_some()),
        1..50 => {
            bearer::parse(mutated("n,a=x=2Cy,\x01auth=Bearer a.b.c\x01k=v\x01\x01").as_bytes())
                .is_some()
        }
        _ => {
            let text = format!("S {{ /* c */ a.B required x=\"{PASSWORD}\\101\" // d\n y=z; }};");
            let parsed = jaas::parse_file(&mutated(&text));
            parsed.inspect_err(|error| assert!(!error.contains(PASSWORD), "{error}")).is_ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_input_is_accepted_or_rejected_without_a_panic() {
        for target in [fuzz_login, fuzz_text] {
            let random = &mut Random::new(1);
            let accepted = (0..2_000).filter(|_| target(random)).count();
            assert!((100..1_900).contains(&accepted), "{accepted} were accepted");
        }
    }
}
