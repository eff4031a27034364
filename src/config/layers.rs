//! A broker's configuration in layers: what was altered for this broker, what was altered for all
//! brokers, what stands in the file, what Kafka's defaults are (`DynamicBrokerConfig`).

use base::SortedSet;

use crate::broker::{BrokerConfig, ignores_updates};
use crate::checks;
use crate::key::{self, Type, Update};
use crate::listener::SecurityProtocol;
use crate::properties::Pairs;
use crate::settings;
use crate::value;

/// The layers, and what they add up to.
#[derive(Clone)]
pub struct Layers {
    file: Pairs,
    cluster: Pairs,
    broker: Pairs,
    current: BrokerConfig,
    /// The file's advertised and controller listeners, which no dynamic config changes.
    fixed_listeners: Vec<(String, SecurityProtocol)>,
}

/// Omits the raw values, which may be passwords.
impl std::fmt::Debug for Layers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Layers").field("current", &self.current).finish_non_exhaustive()
    }
}

impl Layers {
    /// Nothing is altered yet.
    pub fn new(file: BrokerConfig) -> Self {
        let pairs = file.settings().originals().clone();
        let mut fixed_listeners = protocols(&file);
        fixed_listeners.retain(|(name, _)| {
            file.controller_listener_names.contains(name)
                || file.advertised_listeners.iter().any(|it| it.name == *name)
        });
        let (cluster, broker) = (Pairs::new(), Pairs::new());
        Layers { file: pairs, cluster, broker, current: file, fixed_listeners }
    }

    /// What counts now.
    pub fn current(&self) -> &BrokerConfig {
        &self.current
    }

    /// What stands in the file.
    pub fn file(&self) -> &Pairs {
        &self.file
    }

    /// What was altered for all brokers (the resource with the empty name).
    pub fn cluster(&self) -> &Pairs {
        &self.cluster
    }

    /// What was altered for this broker.
    pub fn broker(&self) -> &Pairs {
        &self.broker
    }

    /// Takes what the metadata hold for all brokers and for this one. A value that is not valid, or
    /// not together with the others, is left out, and a message about it is returned. It alone is:
    /// the file may have changed since it was accepted, and without the rest records that are to be
    /// kept for longer than the file says would be deleted.
    pub fn alter(&mut self, cluster: Pairs, broker: Pairs) -> Vec<String> {
        let mut left_out = Vec::new();
        let cluster = without_invalid(cluster, false, &mut left_out);
        let mut broker = without_invalid(broker, true, &mut left_out);
        left_out.extend(self.uncordon_missing(&mut broker));
        match self.checked(&cluster, &broker) {
            Ok(current) => (self.cluster, self.broker, self.current) = (cluster, broker, current),
            Err(_) => self.alter_one_by_one(cluster, broker, &mut left_out),
        }
        left_out
    }

    /// Takes each value that goes with those that were taken before it; where some are left out,
    /// others may have waited for one that came later.
    fn alter_one_by_one(&mut self, cluster: Pairs, broker: Pairs, left_out: &mut Vec<String>) {
        *self = Self::new(BrokerConfig::from_pairs(self.file.clone()).expect("it was accepted"));
        let of_all = cluster.into_iter().map(|pair| (false, pair));
        let mut waiting: Vec<(bool, (String, String))> =
            of_all.chain(broker.into_iter().map(|pair| (true, pair))).collect();
        loop {
            let (before, mut errors) = (waiting.len(), Vec::new());
            waiting.retain(|(is_own, (name, value))| {
                let (mut cluster, mut broker) = (self.cluster.clone(), self.broker.clone());
                let layer = if *is_own { &mut broker } else { &mut cluster };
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
                return left_out.extend(errors);
            }
        }
    }

    /// The configuration with these overrides, which may be older than the file.
    fn checked(&self, cluster: &Pairs, broker: &Pairs) -> Result<BrokerConfig, String> {
        let config = BrokerConfig::validated(self.merged(cluster, broker)).map_err(|it| it.0)?;
        let kept = protocols(&config);
        match self.fixed_listeners.iter().find(|it| !kept.contains(it)) {
            Some((name, protocol)) => {
                Err(format!("the properties file needs listener {name} with {}", protocol.name()))
            }
            None => Ok(config),
        }
    }

    /// The keys that were altered and change nothing, for a warning.
    pub fn altered_in_vain(&self) -> SortedSet<&str> {
        let altered = self.cluster.keys().chain(self.broker.keys()).map(String::as_str);
        let is_ignored = |name: &&str| {
            let base = settings::mechanism_base(name).or(settings::listener_base(name));
            ignores_updates(base.unwrap_or(name))
        };
        altered.filter(is_ignored).collect()
    }

    /// Takes out of what is cordoned the directories that this node does not have: one may have
    /// left the file since. Returns the message.
    fn uncordon_missing(&self, broker: &mut Pairs) -> Option<String> {
        let cordoned = broker.get_mut(checks::CORDONED_LOG_DIRS)?;
        let error = self.current.check_cordoned(cordoned).err()?;
        let named: Vec<&str> = cordoned.split(',').map(str::trim).collect();
        *cordoned = if named.contains(&"*") {
            "*".to_owned()
        } else {
            let is_here = |name: &&str| self.current.log_dirs.iter().any(|known| known == name);
            named.into_iter().filter(is_here).collect::<Vec<_>>().join(",")
        };
        Some(error)
    }

    /// The file under what is altered.
    pub(crate) fn merged(&self, cluster: &Pairs, broker: &Pairs) -> Pairs {
        let mut merged = self.file.clone();
        for (name, value) in cluster.iter().chain(broker) {
            // A key that is set in a higher layer hides its synonyms below, even those that would
            // come first within one layer: hours altered hide milliseconds in the file.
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

fn without_invalid(pairs: Pairs, for_one_broker: bool, left_out: &mut Vec<String>) -> Pairs {
    let mut kept = Pairs::new();
    for (name, value) in pairs {
        let error = if is_static(&name) {
            Some(format!("changing {name} requires a restart"))
        } else if needs_listener(&name) {
            Some(format!("{name} can be updated only for one listener"))
        } else if !for_one_broker && is_per_broker(&name) {
            Some(format!("{name} can be updated only for one broker"))
        } else {
            check_value(&name, &value).err()
        };
        match error {
            Some(error) => left_out.push(error),
            None => {
                kept.insert(name, value);
            }
        }
    }
    kept
}

/// Whether a key is known and can only stand in the file.
pub(crate) fn is_static(name: &str) -> bool {
    key::BROKER.get(name).is_some_and(|key| key.update == Update::ReadOnly)
        || key::CORELANE.get(name).is_some()
}

/// Whether a key can be altered for a listener only, although it stands for all of them.
pub(crate) fn needs_listener(name: &str) -> bool {
    name == "ssl.key.password"
        || name.starts_with("ssl.keystore.")
        || name.starts_with("ssl.truststore.")
}

/// Whether a key can be altered for one broker only.
pub(crate) fn is_per_broker(name: &str) -> bool {
    const OF_LISTENER_FOR_ALL_BROKERS: [&str; 3] =
        ["max.connections", "max.connection.creation.rate", "num.network.threads"];
    match settings::listener_base(name) {
        Some(base) => !OF_LISTENER_FOR_ALL_BROKERS.contains(&base),
        None => key::BROKER.get(name).is_some_and(|key| key.update == Update::PerBroker),
    }
}

/// Checks the value of a key that can be altered; a key that is not known may have any.
pub(crate) fn check_value(name: &str, text: &str) -> Result<(), String> {
    let base = settings::listener_base(name).unwrap_or(name);
    value::check_security_plugin(name, base, text)?;
    let key = key::BROKER_DYNAMIC
        .get(base)
        .or_else(|| key::BROKER.get(base).filter(|key| key.update != Update::ReadOnly));
    let Some(key) = key else { return Ok(()) };
    // In a file what stands twice counts once.
    let elements = text.split(',').map(str::trim);
    if key.kind == Type::List && !all_differ(elements) {
        return Err(format!("{base} has duplicate entries"));
    }
    value::read(key, Some(text)).map(|_| ())
}

fn all_differ<'a>(mut elements: impl Iterator<Item = &'a str>) -> bool {
    let mut seen = SortedSet::new();
    elements.all(|element| seen.insert(element))
}
