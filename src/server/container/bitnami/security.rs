//! The TLS and SASL settings that Bitnami's image derives from its variables and files.
//!
//! An explicit setting always takes precedence. Unlike older versions of that image, there is no
//! default password.

use base::SortedMap;
use config::{Pairs, SecurityProtocol};

use super::{Bitnami, read};
use crate::configuration::Warn;
use crate::container::list;

const MECHANISMS_KEY: &str = "sasl.enabled.mechanisms";
const MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Passwords by user name.
type Users = SortedMap<String, String>;

/// The login with which nodes connect to a listener.
struct NodeLogin {
    /// What precedes `_USER` and `_PASSWORD` in its variables.
    variable: &'static str,
    default_user: &'static str,
    mechanism_key: &'static str,
}

const INTER_BROKER: NodeLogin = NodeLogin {
    variable: "INTER_BROKER",
    default_user: "user",
    mechanism_key: "sasl.mechanism.inter.broker.protocol",
};
const CONTROLLER: NodeLogin = NodeLogin {
    variable: "CONTROLLER",
    default_user: "controller_user",
    mechanism_key: "sasl.mechanism.controller.protocol",
};

impl Bitnami {
    /// Configures the secured listeners. Returns the initial SCRAM credentials.
    pub(in crate::container) fn add_security(
        &self,
        pairs: &mut Pairs,
        warn: Warn<'_>,
    ) -> Result<Vec<String>, String> {
        let listeners = listeners(pairs);
        if listeners.values().any(|protocol| protocol.uses_tls()) {
            self.add_stores(pairs)?;
        }
        for (name, protocol) in &listeners {
            let variable = format!("TLS_{}_CLIENT_AUTH", name.to_uppercase());
            if let Some(mode) = self.variables.get(&variable) {
                set_default(pairs, &format!("listener.name.{name}.ssl.client.auth"), mode);
            }
            if protocol.uses_sasl() {
                self.add_logins(pairs, name)?;
            }
        }
        if listeners.values().any(|protocol| protocol.uses_sasl()) {
            return self.scram_credentials(pairs);
        }
        if self.variables.get("CLIENT_PASSWORDS").is_some() {
            warn("ignoring KAFKA_CLIENT_PASSWORDS: no listener uses SASL".to_owned());
        }
        Ok(Vec::new())
    }

    /// Also covers the listeners of other nodes, because only a controller's credentials are used.
    fn scram_credentials(&self, pairs: &Pairs) -> Result<Vec<String>, String> {
        let mut credentials = Vec::new();
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let has = |key: &str| list(pairs, key).iter().any(|it| it == mechanism);
            let is_enabled = pairs.keys().any(|key| key.ends_with(MECHANISMS_KEY) && has(key));
            let mut users = if is_enabled { self.clients()? } else { Users::new() };
            let nodes = [INTER_BROKER, CONTROLLER].into_iter().filter(|it| has(it.mechanism_key));
            users.extend(nodes.filter_map(|node| self.login(&node)));
            for (user, password) in users {
                if user.contains(',') || password.contains(',') {
                    return Err(format!("a {mechanism} user or password contains a comma"));
                }
                credentials.push(format!("{mechanism}=[name=\"{user}\",password=\"{password}\"]"));
            }
        }
        Ok(credentials)
    }

    /// Always sets a trust store, so that a missing one is an error and the system's CAs cannot
    /// take its place.
    fn add_stores(&self, pairs: &mut Pairs) -> Result<(), String> {
        let get = |name| self.variables.get(name);
        let kind = get("TLS_TYPE").unwrap_or("JKS");
        if !["JKS", "PEM"].contains(&kind) {
            return Err("KAFKA_TLS_TYPE must be JKS or PEM".to_owned());
        }
        set_default(pairs, "ssl.client.auth", get("TLS_CLIENT_AUTH").unwrap_or("required"));
        let mounted = |name: &str| {
            let file = format!("certs/kafka.{name}");
            self.find(&file).unwrap_or_else(|| self.directories[0].join(file))
        };
        let password = get("CERTIFICATE_PASSWORD");
        for (store, inline) in [("keystore", "key"), ("truststore", "certificates")] {
            let key = |name: &str| format!("ssl.{store}.{name}");
            let is_set = pairs.contains_key(&key("location")) || pairs.contains_key(&key(inline));
            set_default(pairs, &key("type"), kind);
            if let Some(password) = password.filter(|_| pairs[&key("type")] != "PEM") {
                set_default(pairs, &key("password"), password);
            }
            if is_set {
                continue;
            }
            let own = get("TLS_TRUSTSTORE_FILE").filter(|_| store == "truststore");
            let file = own.map_or(mounted(&format!("{store}.{}", kind.to_lowercase())), Into::into);
            if (store, kind) == ("keystore", "PEM") {
                for (name, file) in [("certificate.chain", file), ("key", mounted("keystore.key"))]
                {
                    let text = read(&file, &format!("{} ({})", key(name), file.display()))?;
                    set_default(pairs, &key(name), &text);
                }
            } else {
                set_default(pairs, &key("location"), &file.to_string_lossy());
            }
        }
        if let Some(password) = password {
            set_default(pairs, "ssl.key.password", password);
        }
        Ok(())
    }

    /// Sets the mechanisms and JAAS configurations of a listener.
    fn add_logins(&self, pairs: &mut Pairs, listener: &str) -> Result<(), String> {
        let is_named = |key| list(pairs, key).iter().any(|it| it.eq_ignore_ascii_case(listener));
        let is_controller = is_named("controller.listener.names");
        let is_inter_broker =
            is_named("inter.broker.listener.name") || is_named("security.inter.broker.protocol");
        let node =
            is_controller.then_some(&CONTROLLER).or(is_inter_broker.then_some(&INTER_BROKER));
        let own_key = format!("listener.name.{listener}.{MECHANISMS_KEY}");
        set_default(pairs, MECHANISMS_KEY, MECHANISMS);
        let outbound = node.map(|it| list(pairs, it.mechanism_key).concat()).unwrap_or_default();
        if let Some(node) = node.filter(|_| outbound.is_empty()) {
            return Err(format!("listener {listener} uses SASL: set {}", node.mechanism_key));
        }
        if is_controller {
            set_default(pairs, &own_key, &outbound);
        }
        let key = if pairs.contains_key(&own_key) { &own_key } else { MECHANISMS_KEY };
        for mechanism in list(pairs, key) {
            let is_scram = mechanism.starts_with("SCRAM-");
            let prefix = format!("listener.name.{listener}.{}", mechanism.to_lowercase());
            let key = format!("{prefix}.sasl.jaas.config");
            if self.has_jaas_file || pairs.contains_key(&key) || !(is_scram || mechanism == "PLAIN")
            {
                continue;
            }
            let login = node.and_then(|node| self.login(node));
            if let Some(node) = node.filter(|_| mechanism == outbound && login.is_none()) {
                return Err(format!("set KAFKA_{}_PASSWORD or {key}", node.variable));
            }
            let mut users = if is_controller { Users::new() } else { self.clients()? };
            users.extend(login.clone());
            if !is_scram && users.is_empty() {
                return Err(format!("set KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS, or {key}"));
            }
            pairs.insert(key, jaas(is_scram, login, &users));
        }
        Ok(())
    }

    fn clients(&self) -> Result<Users, String> {
        let items = |text: &str| -> Vec<String> {
            let items = text.split(|it: char| it == ',' || it == ';' || it.is_whitespace());
            items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        let passwords = items(self.variables.get("CLIENT_PASSWORDS").unwrap_or_default());
        let default_user = if passwords.is_empty() { "" } else { "user" };
        let users = items(self.variables.get("CLIENT_USERS").unwrap_or(default_user));
        if users.len() != passwords.len() {
            return Err(
                "KAFKA_CLIENT_PASSWORDS needs one password for each of KAFKA_CLIENT_USERS".into()
            );
        }
        Ok(users.into_iter().zip(passwords).collect())
    }

    fn login(&self, node: &NodeLogin) -> Option<(String, String)> {
        let get = |suffix| self.variables.get(&format!("{}_{suffix}", node.variable));
        Some((get("USER").unwrap_or(node.default_user).to_owned(), get("PASSWORD")?.to_owned()))
    }
}

/// The listeners on which the node accepts or opens connections, in lower case. Validation reports
/// one without a protocol.
fn listeners(pairs: &Pairs) -> SortedMap<String, SecurityProtocol> {
    let map = list(pairs, "listener.security.protocol.map");
    let with_protocol = |entry: &String| {
        let name = entry.split(':').next()?;
        let mut mapped = map.iter().rev().filter_map(|entry| entry.rsplit_once(':'));
        let mapped = mapped.find(|(other, _)| other.trim().eq_ignore_ascii_case(name));
        let protocol = mapped.map_or(name, |(_, protocol)| protocol.trim()).to_uppercase();
        Some((name.to_lowercase(), SecurityProtocol::from_name(&protocol)?))
    };
    let entries = [list(pairs, "listeners"), list(pairs, "controller.listener.names")].concat();
    entries.iter().filter_map(with_protocol).collect()
}

fn jaas(is_scram: bool, login: Option<(String, String)>, users: &Users) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut text = format!("{} required", if is_scram { SCRAM_MODULE } else { PLAIN_MODULE });
    if let Some((user, password)) = login {
        text += &format!(" username={} password={}", quoted(&user), quoted(&password));
    }
    for (user, password) in users.iter().filter(|_| !is_scram) {
        text += &format!(" {}={}", quoted(&format!("user_{user}")), quoted(password));
    }
    text + ";"
}

fn set_default(pairs: &mut Pairs, key: &str, value: &str) {
    pairs.entry(key.to_owned()).or_insert_with(|| value.to_owned());
}

#[cfg(test)]
mod tests {
    use super::super::tests::bitnami;
    use crate::container::tests::pairs;

    const SASL: [(&str, &str); 7] = [
        ("controller.listener.names", "C"),
        ("inter.broker.listener.name", "B"),
        ("listener.security.protocol.map", "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C:SASL_PLAINTEXT"),
        ("listeners", "A://:1,B://:2"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
    ];
    const PASSWORDS: [(&str, &str); 4] = [
        ("KAFKA_CLIENT_PASSWORDS", "1;2\""),
        ("KAFKA_CLIENT_USERS", "a, b"),
        ("KAFKA_CONTROLLER_PASSWORD", "3"),
        ("KAFKA_INTER_BROKER_PASSWORD", "4"),
    ];

    #[test]
    fn each_listener_admits_only_its_users() {
        let mut pairs = pairs(&SASL);
        let credentials = bitnami(&PASSWORDS).add_security(&mut pairs, &mut drop).unwrap();
        let options = |prefix| {
            let text = &pairs[&format!("listener.name.{prefix}.sasl.jaas.config")];
            text.split_once(" required").unwrap().1
        };
        assert_eq!(options("a.plain"), r#" "user_a"="1" "user_b"="2\"";"#);
        assert_eq!(options("b.scram-sha-512"), r#" username="user" password="4";"#);
        let controller = r#" username="controller_user" password="3" "user_controller_user"="3";"#;
        assert_eq!(options("c.plain"), controller);
        assert_eq!(pairs["listener.name.c.sasl.enabled.mechanisms"], "PLAIN");
        assert_eq!(credentials.len(), 3);
        assert_eq!(credentials[2], r#"SCRAM-SHA-512=[name="user",password="4"]"#);
    }

    #[test]
    fn no_password_has_a_default() {
        for (missing, _) in PASSWORDS {
            let variables: Vec<_> = PASSWORDS.into_iter().filter(|it| it.0 != missing).collect();
            let error = bitnami(&variables).add_security(&mut pairs(&SASL), &mut drop).unwrap_err();
            assert!(error.contains(missing), "{error}");
        }
    }

    #[test]
    fn tls_requires_client_certificates_from_the_mounted_trust_store() {
        let mut pairs =
            pairs(&[("listeners", "SSL://:1,SASL://:2"), ("ssl.keystore.location", "own")]);
        pairs.insert("listener.security.protocol.map".to_owned(), "SSL:SSL,SASL:SSL".to_owned());
        let variables =
            [("KAFKA_CERTIFICATE_PASSWORD", "1"), ("KAFKA_TLS_SASL_CLIENT_AUTH", "none")];
        bitnami(&variables).add_security(&mut pairs, &mut drop).unwrap();
        for (key, expected) in [
            ("listener.name.sasl.ssl.client.auth", "none"),
            ("ssl.client.auth", "required"),
            ("ssl.keystore.location", "own"),
            ("ssl.keystore.password", "1"),
            ("ssl.truststore.location", "/bitnami/kafka/config/certs/kafka.truststore.jks"),
        ] {
            assert_eq!(pairs[key], expected);
        }
    }
}
