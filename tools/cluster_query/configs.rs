//! The configs of a topic or a broker.

use client::{Client, ConfigResource, Result, requests, succeeded};
use cluster_state::TopicConfig;
use protocol::describe_configs_response::DescribeConfigsResourceResult;

/// The configs in effect on this broker. Drops sensitive values even if the broker sends them.
pub fn topic_configs(client: &mut Client, topic: &str) -> Result<Vec<TopicConfig>> {
    let request = requests::describe_configs(ConfigResource::Topic(topic), None);
    let mut configs = Vec::new();
    for result in client.call(&request)?.results {
        succeeded("DescribeConfigs", result.error_code)?;
        configs.extend(result.configs.into_iter().map(config));
    }
    Ok(configs)
}

/// The configs of the connection's broker, without the values that could be secrets.
pub fn broker_configs(client: &mut Client, id: i32) -> Result<Vec<TopicConfig>> {
    let configs = crate::node_configs(client, id, None)?.configs.into_iter().map(config);
    let configs = configs.filter(|it| config::disclosure::is_named(&it.name));
    Ok(Vec::from_iter(configs.map(|it| {
        let is_public = |value: &String| {
            it.source == "default" || config::disclosure::is_public(&it.name, value)
        };
        let is_sensitive = it.is_sensitive || !it.value.iter().all(is_public);
        TopicConfig { value: it.value.filter(|_| !is_sensitive), is_sensitive, ..it }
    })))
}

fn config(described: DescribeConfigsResourceResult) -> TopicConfig {
    TopicConfig {
        name: described.name.to_string(),
        value: described.value.filter(|_| !described.is_sensitive).map(|it| it.to_string()),
        // `DescribeConfigsResponse.ConfigSource`.
        source: match described.config_source {
            1 => "topic",
            2 => "broker",
            3 => "cluster",
            4 => "properties file",
            5 => "default",
            _ => "unknown",
        },
        is_sensitive: described.is_sensitive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sensitive_value_is_dropped() {
        let values = [false, true].map(|is_sensitive| {
            let value = Some("text".into());
            config(DescribeConfigsResourceResult { value, is_sensitive, ..Default::default() })
                .value
        });
        assert_eq!(values, [Some("text".to_owned()), None]);
    }
}
