use acl::Authorizer;
use protocol::create_delegation_token_request::CreatableRenewers;
use sasl::{Environment, ScramMechanism};

use super::*;
use crate::tests::harness::{after, image_with_brokers, params};

struct Cluster {
    config: BrokerConfig,
    authorizer: Authorizer,
    image: Image,
}

impl Cluster {
    /// Has an authorizer without ACLs, and the super user `admin`.
    fn new(secret: &str) -> Self {
        let mut pairs = params().config.settings().originals().clone();
        let own = [
            ("delegation.token.secret.key", secret),
            ("delegation.token.expiry.time.ms", "100"),
            ("delegation.token.max.lifetime.ms", "250"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin"),
        ];
        pairs.extend(own.map(|(key, value)| (key.into(), value.into())));
        let (mut authorizer, image) = (Authorizer::new(&pairs).unwrap(), image_with_brokers(&[]));
        authorizer.update(image.acls());
        Self { config: BrokerConfig::from_pairs(pairs).unwrap(), authorizer, image }
    }

    fn run<R>(&mut self, user: &str, now_ms: i64, call: impl Fn(Tokens<'_>) -> Proposal<R>) -> R {
        let user = Principal { is_token_authenticated: user == "token", ..Principal::user(user) };
        let access = Access::new(&self.authorizer, &user, [127, 0, 0, 1].into());
        let proposal =
            call(Tokens { config: &self.config, image: &self.image, access, now_ms, version: 3 });
        self.image = after(&self.image, &proposal.records);
        proposal.response
    }

    /// Requests a token that `ann` owns.
    fn create(&mut self, user: &str, renewer: &str) -> CreateDelegationTokenResponse {
        let (principal_type, principal_name) = split(renewer);
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some("ann".into()),
            renewers: vec![CreatableRenewers {
                principal_type,
                principal_name,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.run(user, 0, |tokens| tokens.create(Uuid([7; 16]), &request))
    }
}

#[test]
fn creation_is_checked() {
    for (secret, user, renewer, error) in [
        ("key", "ann", "User:bob", ErrorCode::NONE),
        ("key", "admin", "User:bob", ErrorCode::NONE),
        ("key", "bob", "User:bob", ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED),
        ("key", "token", "User:bob", ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED),
        ("key", "ANONYMOUS", "User:bob", ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED),
        ("key", "ann", "Group:bob", ErrorCode::INVALID_PRINCIPAL_TYPE),
        ("key", "ann", &format!("User:{:32767}", ""), ErrorCode::INVALID_REQUEST),
        ("", "ann", "User:bob", ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED),
    ] {
        let mut cluster = Cluster::new(secret);
        assert_eq!(cluster.create(user, renewer).error_code, error);
        assert_eq!(cluster.image.tokens().len(), usize::from(error == ErrorCode::NONE));
    }
}

#[test]
fn a_token_is_renewed_up_to_its_lifetime_and_then_rejected_and_removed() {
    let mut cluster = Cluster::new("key");
    let CreateDelegationTokenResponse { hmac, token_id, .. } = cluster.create("admin", "User:bob");
    let request = RenewDelegationTokenRequest { hmac, renew_period_ms: 999, ..Default::default() };
    for (user, now_ms, expected) in [
        ("admin", 0, (ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH, -1)),
        ("bob", 90, (ErrorCode::NONE, 190)),
        ("ann", 190, (ErrorCode::NONE, 250)),
        ("ann", 251, (ErrorCode::DELEGATION_TOKEN_EXPIRED, -1)),
    ] {
        let response = cluster.run(user, now_ms, |tokens| tokens.renew(&request));
        assert_eq!((response.error_code, response.expiry_timestamp_ms), expected);
    }
    let unknown = cluster.run("ann", 0, |tokens| tokens.renew(&Default::default()));
    assert_eq!(unknown.error_code, ErrorCode::DELEGATION_TOKEN_NOT_FOUND);
    let scram = sasl::scram::server(ScramMechanism::Sha256, TokenKey::new("key"), None, |_| ());
    for (wall_ms, is_valid) in [(250, true), (251, false)] {
        let (now, image) = (base::Now { mono: base::Instant::ZERO, wall_ms }, Some(&cluster.image));
        let env = &mut Environment { now, image, tokens: &mut Default::default() };
        let message = format!("n,,n={token_id},r=x,tokenauth=true");
        assert_eq!(scram.start().step(env, message.as_bytes()).is_ok(), is_valid);
        assert_eq!(remove_expired_tokens(&cluster.image, wall_ms).records.is_empty(), is_valid);
    }
}

#[test]
fn only_its_parties_and_authorized_users_see_a_token() {
    let mut cluster = Cluster::new("key");
    cluster.create("ann", "User:bob");
    for (user, owners, count) in [
        ("ann", None, 1),
        ("bob", None, 1),
        ("admin", None, 1),
        ("eve", None, 0),
        ("ann", Some(Vec::new()), 0),
    ] {
        let request = DescribeDelegationTokenRequest { owners, ..Default::default() };
        let response =
            cluster.run(user, 0, |tokens| Proposal::no_records(tokens.describe(&request)));
        assert_eq!(response.tokens.len(), count, "{user}");
    }
}
