//! The classes of Strimzi's OAuth library whose behaviour is built in.

/// A value of `sasl.server.callback.handler.class`.
pub const VALIDATOR: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
/// A value of `sasl.login.callback.handler.class`.
pub const LOGIN: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
/// A value of `principal.builder.class`. It names principals as Kafka's default does, and attaches
/// the token, which only custom authorizers read.
pub const PRINCIPAL_BUILDER: &str = "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";

/// Whether `class` is Strimzi's value for the key, which may have a listener prefix.
pub(crate) fn is_built_in(name: &str, class: &str) -> bool {
    match class {
        VALIDATOR => name.ends_with("sasl.server.callback.handler.class"),
        LOGIN => name.ends_with("sasl.login.callback.handler.class"),
        PRINCIPAL_BUILDER => name.ends_with("principal.builder.class"),
        _ => false,
    }
}
