//! A broker's configuration by precedence: dynamic per-broker configs, dynamic cluster-wide
//! defaults, the properties file and Kafka's defaults (`DynamicBrokerConfig`).

use base::SortedSet;

use crate::broker::{BrokerConfig, ignores_updates};
use crate::checks;
use crate::error::ConfigError;
use crate::key::{self, Type, Update};
use crate::listener::SecurityProtocol;
use crate::policy::{self, Policies};
use crate::properties::Pairs;
use crate::settings::{self, Settings};
use crate::topic::TopicValues;
use crate::value;

/// The static and dynamic configs, and the effective configuration.
#[derive(Clone, derive_more::Debug)]
// Omits the raw values, which may be passwords.
#[debug("Layers {{ current: {current:?}, .. }}")]
pub struct Layers {
    file: Pairs,
    cluster: Pairs,
    broker: Pairs,
    current: BrokerConfig,
    policies: Policies,
    /// The file's advertised and controller listeners, which no dynamic config changes.
    fixed_listeners: Vec<(String, SecurityProtocol)>,
}

impl Layers {
    /// Starts without dynamic configs.
    pub fn new(file: BrokerConfig) -> Self {
        let pairs = file.settings().originals().clone();
        let mut fixed_listeners = protocols(&file);
        fixed_listeners.retain(|(name, _)| {
            file.controller_listener_names.contains(name)
                || file.advertised_listeners.iter().any(|it| it.name == *name)
        });
        let (cluster, broker) = (Pairs::new(), Pairs::new());
        let policies = Policies::default();
        Layers { file: pairs, cluster, broker, current: file, policies, fixed_listeners }
    }

    /// The effective configuration.
    pub fn current(&self) -> &BrokerConfig {
        &self.current
    }

    /// The static configs.
    pub fn file(&self) -> &Pairs {
        &self.file
    }

    /// The dynamic cluster-wide defaults.
    pub fn cluster(&self) -> &Pairs {
        &self.cluster
    }

    /// The dynamic per-broker configs.
    pub fn broker(&self) -> &Pairs {
        &self.broker
    }

    /// The topic defaults of a broker that has these dynamic configs, and `file` as its
    /// [static ones](BrokerConfig::static_topic_defaults). `None` if one of those is invalid.
    pub fn topic_defaults_with(&self, file: Pairs) -> Option<TopicValues> {
        let mut other = self.clone();
        other.file.retain(|name, _| !key::is_topic_default(name));
        other.file.extend(file.into_iter().filter(|(name, _)| key::is_topic_default(name)));
        let settings = Settings::read(other.merged(&self.cluster, &self.broker)).ok()?;
        Some(TopicValues::defaults(&settings))
    }

    /// The topic policies among the cluster-wide configs.
    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Applies the dynamic configs from the metadata. Ignores each invalid or conflicting value and
    /// returns a message for it. The others stay in effect, because falling back to the file's
    /// retention could delete records.
    pub fn alter(&mut self, cluster: Pairs, broker: Pairs) -> Vec<String> {
        let mut ignored = Vec::new();
        let cluster = without_invalid(cluster, false, &mut ignored);
        let mut broker = without_invalid(broker, true, &mut ignored);
        ignored.extend(self.uncordon_missing(&mut broker));
        match self.checked(&cluster, &broker) {
            Ok(current) => (self.cluster, self.broker, self.current) = (cluster, broker, current),
            Err(_) => self.alter_one_by_one(cluster, broker, &mut ignored),
        }
        self.policies = Policies::read(&self.cluster);
        ignored
    }

    /// Adds the values that do not conflict. It repeats, because one may depend on a later one.
    fn alter_one_by_one(&mut self, cluster: Pairs, broker: Pairs, ignored: &mut Vec<String>) {
        *self = Self::new(BrokerConfig::from_pairs(self.file.clone()).expect("validated file"));
        let defaults = cluster.into_iter().map(|pair| (false, pair));
        let mut waiting: Vec<(bool, (String, String))> =
            defaults.chain(broker.into_iter().map(|pair| (true, pair))).collect();
        loop {
            let (before, mut errors) = (waiting.len(), Vec::new());
            waiting.retain(|(is_per_broker, (name, value))| {
                let (mut cluster, mut broker) = (self.cluster.clone(), self.broker.clone());
                let layer = if *is_per_broker { &mut broker } else { &mut cluster };
                layer.insert(name.clone(), value.clone());
                match self.checked(&cluster, &broker) {
                    Ok(current) => {
                        (self.cluster, self.broker, self.current) = (cluster, broker, current);
                        false
                    }
                    Err(error) => {
                        errors
                            .push(format!("{name}={value} conflicts with other configs: {error}"));
                        true
                    }
                }
            });
            if waiting.is_empty() || waiting.len() == before {
                return ignored.extend(errors);
            }
        }
    }

    /// The configuration with these overrides, which may be older than the file.
    fn checked(&self, cluster: &Pairs, broker: &Pairs) -> Result<BrokerConfig, ConfigError> {
        let config = BrokerConfig::validated(self.merged(cluster, broker))?;
        let kept = protocols(&config);
        match self.fixed_listeners.iter().find(|it| !kept.contains(it)) {
            Some((name, protocol)) => {
                Err(format!("the properties file needs listener {name} with {}", protocol.name())
                    .into())
            }
            None => Ok(config),
        }
    }

    /// The dynamic configs that have no effect, for a warning.
    pub fn ignored_dynamic_keys(&self) -> SortedSet<&str> {
        let altered = self.cluster.keys().chain(self.broker.keys()).map(String::as_str);
        let is_ignored = |name: &&str| {
            let base = settings::mechanism_base(name).or(settings::listener_base(name));
            ignores_updates(base.unwrap_or(name))
        };
        altered.filter(is_ignored).collect()
    }

    /// Drops the cordoned directories that are no longer in `log.dirs`, and returns a message.
    fn uncordon_missing(&self, broker: &mut Pairs) -> Option<String> {
        let cordoned = broker.get_mut(checks::CORDONED_LOG_DIRS)?;
        let error = self.current.check_cordoned(cordoned).err()?;
        let named: Vec<&str> = cordoned.split(',').map(str::trim).collect();
        *cordoned = if named.contains(&"*") {
            "*".to_owned()
        } else {
            let exists = |name: &&str| self.current.log_dirs.iter().any(|known| known == name);
            named.into_iter().filter(exists).collect::<Vec<_>>().join(",")
        };
        Some(error)
    }

    pub(crate) fn merged(&self, cluster: &Pairs, broker: &Pairs) -> Pairs {
        let mut merged = self.file.clone();
        for (name, value) in cluster.iter().chain(broker) {
            // A key hides all its synonyms in lower layers, even those of higher precedence.
            for synonym in settings::synonyms(name, false) {
                merged.remove(synonym);
            }
            merged.insert(name.clone(), value.clone());
        }
        merged
    }
}

/// The protocols of a node's listeners and of its connections to controllers.
fn protocols(config: &BrokerConfig) -> Vec<(String, SecurityProtocol)> {
    let own = config.listeners.iter().map(|it| (it.name.clone(), it.protocol));
    own.chain([config.controller_listener.clone()]).collect()
}

fn without_invalid(pairs: Pairs, for_one_broker: bool, ignored: &mut Vec<String>) -> Pairs {
    let mut kept = Pairs::new();
    for (name, value) in pairs {
        let error = if is_static(&name) {
            Some(format!("changing {name} requires a restart"))
        } else if needs_listener(&name) {
            Some(format!("{name} can be updated only for one listener"))
        } else if for_one_broker && is_cluster_only(&name) {
            Some(format!("{name} can be updated only for the whole cluster"))
        } else if !for_one_broker && is_per_broker(&name) {
            Some(format!("{name} can be updated only for one broker"))
        } else {
            check_value(&name, &value).err().map(|error| error.to_string())
        };
        match error {
            Some(error) => ignored.push(error),
            None => {
                kept.insert(name, value);
            }
        }
    }
    kept
}

/// Whether a known key cannot be updated dynamically.
pub(crate) fn is_static(name: &str) -> bool {
    let key = key::BROKER.get(name).or_else(|| key::CORELANE.get(name));
    key.is_some_and(|key| key.update == Update::ReadOnly)
}

/// A known key that can be updated dynamically.
pub(crate) fn dynamic_key(name: &str) -> Option<&'static key::Key> {
    let tables = [&key::BROKER_DYNAMIC, &key::BROKER, &key::CORELANE];
    tables.into_iter().find_map(|it| it.get(name)).filter(|key| key.update != Update::ReadOnly)
}

/// Whether a key cannot be set for one broker, because any controller may become the active one.
pub(crate) fn is_cluster_only(name: &str) -> bool {
    name.starts_with("corelane.balancer.") || policy::is_key(name)
}

/// Whether a dynamic update of the key needs a listener prefix.
pub(crate) fn needs_listener(name: &str) -> bool {
    name == "ssl.key.password"
        || name.starts_with("ssl.keystore.")
        || name.starts_with("ssl.truststore.")
}

/// Whether a key cannot have a cluster-wide default.
pub(crate) fn is_per_broker(name: &str) -> bool {
    const CLUSTER_WIDE_LISTENER_KEYS: [&str; 3] =
        ["max.connections", "max.connection.creation.rate", "num.network.threads"];
    match settings::listener_base(name) {
        Some(base) => !CLUSTER_WIDE_LISTENER_KEYS.contains(&base),
        None => key::BROKER.get(name).is_some_and(|key| key.update == Update::PerBroker),
    }
}

/// Validates the value of a dynamic config. Unknown keys accept any value.
pub(crate) fn check_value(name: &str, text: &str) -> Result<(), ConfigError> {
    let base = settings::listener_base(name).unwrap_or(name);
    value::check_security_plugin(name, base, text)?;
    let Some(key) = dynamic_key(base) else { return Ok(()) };
    // Only the properties file tolerates duplicate list entries.
    let elements = text.split(',').map(str::trim);
    if key.kind == Type::List && !are_distinct(elements) {
        return Err(format!("{base} has duplicate entries").into());
    }
    value::read(key, Some(text)).map(|_| ())
}

fn are_distinct<'a>(mut elements: impl Iterator<Item = &'a str>) -> bool {
    let mut seen = SortedSet::new();
    elements.all(|element| seen.insert(element))
}
