//! Looks settings up by listener and mechanism.

use std::str::FromStr;

use config::{Pairs, key, strimzi};
use sasl::jaas::{self, Module};
use tls::SystemProperties;

use crate::jaas_file::{self, JAAS_FILE};

/// The package of Kafka's security classes. Class names in this crate are relative to it.
const PACKAGE: &str = "org.apache.kafka.common.security.";
pub(crate) const PLAIN_MODULE: &str = "plain.PlainLoginModule";
pub(crate) const SCRAM_MODULE: &str = "scram.ScramLoginModule";
pub(crate) const OAUTH_MODULE: &str = "oauthbearer.OAuthBearerLoginModule";
pub(crate) const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// The properties of a node or a client.
#[derive(Clone, Copy)]
pub(crate) struct Settings<'a> {
    pairs: &'a Pairs,
    pub(crate) java: &'a SystemProperties,
    /// Reads an environment variable.
    pub(crate) variable: &'a dyn Fn(&str) -> Option<String>,
    /// `None` for a client.
    pub(crate) listener: Option<&'a str>,
    pub(crate) mechanism: &'a str,
}

impl<'a> Settings<'a> {
    pub(crate) fn new(pairs: &'a Pairs, java: &'a SystemProperties) -> Self {
        Self { pairs, java, variable: &process_variable, listener: None, mechanism: "" }
    }

    pub(crate) fn for_listener(self, listener: &'a str) -> Self {
        Self { listener: Some(listener), ..self }
    }

    pub(crate) fn for_mechanism(self, mechanism: &'a str) -> Self {
        Self { mechanism, ..self }
    }

    /// Whether any key is set for the listener alone.
    pub(crate) fn has_listener_prefix(&self) -> bool {
        let [_, prefix, _] = self.names("");
        self.pairs.keys().any(|key| key.starts_with(&prefix))
    }

    /// The most specific value, or Kafka's default. An empty value is `None`.
    pub(crate) fn get(&self, key: &str) -> Option<&'a str> {
        let default = || match key::BROKER.get(key)?.default {
            key::Default::Text(text) => Some(text),
            key::Default::Null | key::Default::Required => None,
        };
        let set = self.names(key).iter().find_map(|name| self.pairs.get(name));
        set.map(|value| value.trim()).or_else(default).filter(|value| !value.is_empty())
    }

    pub(crate) fn require(&self, key: &str) -> Result<&'a str, String> {
        self.get(key).ok_or(format!("{key} is not set"))
    }

    /// A number or boolean.
    pub(crate) fn parse<T: FromStr>(&self, key: &str) -> Result<T, String> {
        let text = self.require(key)?;
        text.to_lowercase().parse().map_err(|_| format!("{key}: invalid value {text:?}"))
    }

    pub(crate) fn list(&self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.get(key).unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty())
    }

    /// The class that a key names, which must be one of those that are implemented.
    pub(crate) fn class(&self, key: &str, known: &[&str]) -> Result<Option<&'a str>, String> {
        self.get(key).map(|class| known_class(key, class, known)).transpose()
    }

    /// The JAAS options of the login modules in `classes`. Earlier classes take precedence.
    pub(crate) fn options(&self, classes: &[&str]) -> Result<Module, String> {
        let mut found = Vec::new();
        for module in self.modules()? {
            let all = [PLAIN_MODULE, SCRAM_MODULE, OAUTH_MODULE, KERBEROS_MODULE];
            let class = known_class("JAAS login module", &module.class, &all)?;
            self.check_allowed(&module.class)?;
            found.extend(classes.iter().position(|it| *it == class).map(|rank| (rank, module)));
        }
        found.sort_by_key(|(rank, _)| *rank);
        let merged = found.into_iter().map(|(_, module)| module).reduce(|first, mut later| {
            later.options.extend(first.options);
            later
        });
        merged.ok_or(format!("the JAAS configuration has no {}", classes.join(" or ")))
    }

    fn check_allowed(&self, module: &str) -> Result<(), String> {
        const ALLOWED: &str = "org.apache.kafka.allowed.login.modules";
        const DISALLOWED: &str = "org.apache.kafka.disallowed.login.modules";
        match [ALLOWED, DISALLOWED].map(|key| self.java.lists(key, module)) {
            [Some(false), _] => Err(format!("{module} is not in -D{ALLOWED}")),
            [None, Some(true)] => Err(format!("{module} is in -D{DISALLOWED}")),
            _ => Ok(()),
        }
    }

    fn modules(&self) -> Result<Vec<Module>, String> {
        // As in Kafka, a server takes this key only with both prefixes.
        let [key, ..] = self.names("sasl.jaas.config");
        if let Some(text) = self.pairs.get(&key) {
            let hint = match text.trim_end().ends_with(';') {
                true => "",
                false => {
                    "; if the value continues on the next line, nothing may follow the backslash"
                }
            };
            let module = jaas::parse_inline(text).map_err(|error| format!("{key}: {error}{hint}"));
            return Ok(vec![module?]);
        }
        let modules = match self.listener.map(str::to_lowercase) {
            Some(name) => {
                jaas_file::section(self.java, &[&format!("{name}.KafkaServer"), "KafkaServer"])
            }
            None => jaas_file::section(self.java, &["KafkaClient"]),
        };
        modules?.ok_or(format!("set {key}, or -D{JAAS_FILE}=FILE in KAFKA_OPTS"))
    }

    /// The key for the mechanism, for the listener, and without a prefix.
    fn names(&self, key: &str) -> [String; 3] {
        let Some(listener) = self.listener else { return [key; 3].map(str::to_owned) };
        let (listener, mechanism) = (listener.to_lowercase(), self.mechanism.to_lowercase());
        [
            format!("listener.name.{listener}.{mechanism}.{key}"),
            format!("listener.name.{listener}.{key}"),
            key.to_owned(),
        ]
    }
}

pub(crate) fn known_class<'a>(
    what: &str,
    class: &'a str,
    known: &[&str],
) -> Result<&'a str, String> {
    let is_foreign = |it: &&str| [KERBEROS_MODULE, strimzi::VALIDATOR, strimzi::LOGIN].contains(it);
    let relative = class.strip_prefix(PACKAGE).filter(|it| !is_foreign(it));
    let relative = relative.or(Some(class).filter(is_foreign));
    relative.filter(|relative| known.contains(relative)).ok_or_else(|| {
        format!("{what}: {class} is not built in for this use, and Java classes cannot be loaded")
    })
}

fn process_variable(name: &str) -> Option<String> {
    Some(std::env::var_os(name)?.to_string_lossy().into_owned())
}
