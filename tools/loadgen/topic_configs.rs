//! The configs that the topics of a run really have.

use client::error::{check, omitted, unavailable};
use client::session::Route;
use client::{ConfigResource, Session, requests};
use config::Pairs;
use protocol::describe_configs_response::DescribeConfigsResult;
use protocol::{DescribeConfigsRequest, ErrorCode};

const TOPICS_PER_REQUEST: usize = 200;
/// `DescribeConfigsResponse.ConfigSource.TOPIC_CONFIG`.
const TOPIC_SOURCE: i8 = 1;
/// These change the work for a record, so they are recorded even if the broker's values apply.
const INFLUENTIAL: [&str; 6] = [
    "cleanup.policy",
    "compression.type",
    "flush.messages",
    "flush.ms",
    "min.insync.replicas",
    "remote.storage.enable",
];

/// The configs of one topic, without sensitive ones.
#[derive(Default)]
pub(crate) struct TopicConfigs {
    /// Those that are set on the topic.
    pub(crate) own: Pairs,
    effective: Pairs,
}

impl TopicConfigs {
    /// Passes the configs of each topic to `visit`, in the order of the names.
    pub(crate) fn describe(
        session: &mut Session,
        names: &[String],
        mut visit: impl FnMut(&str, Self) -> client::Result<()>,
    ) -> client::Result<()> {
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let each =
                names.iter().map(|it| requests::describe_configs(ConfigResource::Topic(it), None));
            let resources = each.flat_map(|it| it.resources).collect();
            let request = DescribeConfigsRequest { resources, ..Default::default() };
            let described: Vec<Self> = session.query(Route::Any, &request, &|response| {
                let find =
                    |name: &str| response.results.iter().find(|it| *it.resource_name == *name);
                names.iter().map(|name| Self::new(find(name).ok_or_else(omitted)?)).collect()
            })?;
            names.iter().zip(described).try_for_each(|(name, configs)| visit(name, configs))?;
        }
        Ok(())
    }

    /// Fails unless each wanted value is in effect.
    pub(crate) fn check(&self, wanted: &Pairs) -> Result<(), String> {
        wanted.iter().try_for_each(|(key, wanted)| match self.effective.get(key) {
            Some(value) if normalized(value) == normalized(wanted) => Ok(()),
            Some(value) => Err(format!("has {key}={value} instead of {wanted}")),
            None => Err(format!("has no config {key}")),
        })
    }

    pub(crate) fn influential(mut self) -> Pairs {
        self.effective.retain(|key, _| INFLUENTIAL.contains(&key.as_str()));
        self.effective
    }

    fn new(result: &DescribeConfigsResult) -> client::Result<Self> {
        if result.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            return Err(unavailable(format!("a broker lacks topic {:?}", &*result.resource_name)));
        }
        check(result.error_code, &result.error_message)?;
        let mut configs = Self::default();
        for config in result.configs.iter().filter(|it| !it.is_sensitive) {
            let Some(value) = &config.value else { continue };
            configs.effective.insert(config.name.to_string(), value.to_string());
            if config.config_source == TOPIC_SOURCE {
                configs.own.insert(config.name.to_string(), value.to_string());
            }
        }
        Ok(configs)
    }
}

/// `None` if there are no configs.
pub(crate) fn as_text(configs: &Pairs) -> Option<String> {
    let configs = configs.iter().map(|(key, value)| format!("{key}={value}"));
    configs.reduce(|text, config| text + ", " + &config)
}

/// A broker describes a number, a boolean or a list in its own spelling.
fn normalized(value: &str) -> base::SortedSet<String> {
    let item = |text: &str| match (text.parse::<i64>(), text.parse::<f64>()) {
        (Ok(integer), _) => integer.to_string(),
        (_, Ok(number)) => number.to_string(),
        _ => text.to_lowercase(),
    };
    value.split(',').map(str::trim).map(item).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_compared_by_their_meaning() {
        for (described, wanted, is_same) in [
            ("1.0", "1", true),
            ("true", " TRUE", true),
            ("compact,delete", "delete, compact", true),
            ("compact,delete", "delete", false),
            ("9223372036854775807", "9223372036854775806", false),
        ] {
            assert_eq!(normalized(described) == normalized(wanted), is_same, "{wanted}");
        }
    }
}
