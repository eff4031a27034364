//! Creates and deletes the topics of a run.

use clap::{Args, value_parser};
use client::requests::new_topic;
use client::session::Route;
use client::{Error, Session, succeeded};
use protocol::{CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, Str};

use crate::leaders::describe;

const DEFAULT_PARTITIONS: i32 = 12;
const DEFAULT_REPLICAS_MAX: usize = 3;
/// Kafka's controller rejects a request that changes more than 10,000 records.
const PARTITIONS_PER_REQUEST: usize = 1_000;

#[derive(Debug, Args)]
pub(crate) struct TopicOptions {
    /// Topic to write to; created if missing, and kept [default: a temporary topic].
    #[arg(long, value_name = "NAME")]
    pub(crate) topic: Option<String>,
    /// Partitions of a new topic [default: 12].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..=10_000))]
    partitions: Option<i32>,
    /// Replicas of a new topic [default: 3, or all brokers if fewer].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A config of a new topic (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    topic_config: Vec<(String, String)>,
}

impl TopicOptions {
    /// The topics that do not exist. Fails if an existing one contradicts the options. With
    /// `is_share`, another process may have created it with the configs.
    pub(crate) fn missing(
        &self,
        session: &mut Session,
        names: &[String],
        is_share: bool,
    ) -> Result<Vec<Str>, String> {
        let mut names = Vec::from_iter(names.iter().map(|name| Str::from(name.as_str())));
        describe(session, &names)?;
        let shape = |name: &Str| {
            let partitions = &session.metadata.topics.get(name)?.partitions;
            Some((partitions.len() as i32, partitions.first()?.replica_nodes.len() as i16))
        };
        for (name, (partitions, replicas)) in names.iter().filter_map(|it| Some((it, shape(it)?))) {
            if self.partitions.is_some_and(|wanted| wanted != partitions)
                || self.replication_factor.is_some_and(|wanted| wanted != replicas)
                || !(self.topic_config.is_empty() || is_share)
            {
                return Err(format!(
                    "topic {:?} exists with {partitions} partitions and replication factor \
                     {replicas}; --partitions, --replication-factor and --topic-config cannot \
                     change it",
                    &**name
                ));
            }
        }
        names.retain(|name| shape(name).is_none());
        Ok(names)
    }

    /// Accepts a topic that another process has created meanwhile.
    pub(crate) fn create(&self, session: &mut Session, names: &[Str]) -> client::Result<()> {
        let partitions = self.partitions.unwrap_or(DEFAULT_PARTITIONS);
        let default = session.metadata.brokers.len().clamp(1, DEFAULT_REPLICAS_MAX) as i16;
        let replicas = self.replication_factor.unwrap_or(default);
        let configs: Vec<_> = self.topic_config.iter().map(|it| (&*it.0, &*it.1)).collect();
        for names in self.chunks(names) {
            let topics = names.iter().map(|name| new_topic(name, partitions, replicas, &configs));
            let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
            session.write(Route::Controller, &request, &|response, _| {
                let accepted = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS];
                let failed = response.topics.iter().find(|it| !accepted.contains(&it.error_code));
                failed.map_or(Ok(()), |it| {
                    let error = Error::kafka(it.error_code, it.error_message.as_ref());
                    Err(error.context(format!("cannot create topic {:?}", &*it.name)))
                })
            })?;
        }
        Ok(())
    }

    /// Accepts a topic that does not exist.
    pub(crate) fn delete(&self, session: &mut Session, names: &[Str]) -> client::Result<()> {
        for names in self.chunks(names) {
            let (topic_names, timeout_ms) = (names.to_vec(), session.write_timeout_ms());
            let request = DeleteTopicsRequest { topic_names, timeout_ms, ..Default::default() };
            session.write(Route::Controller, &request, &|response, _| {
                let codes = response.responses.iter().map(|it| it.error_code);
                let mut codes = codes.filter(|it| *it != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                codes.try_for_each(|code| succeeded("DeleteTopics", code))
            })?;
        }
        Ok(())
    }

    pub(crate) fn configs_as_text(&self) -> Option<String> {
        let configs = self.topic_config.iter().map(|(key, value)| format!("{key}={value}"));
        configs.reduce(|text, config| text + ", " + &config)
    }

    fn chunks<'a>(&self, names: &'a [Str]) -> std::slice::Chunks<'a, Str> {
        let partitions = self.partitions.unwrap_or(DEFAULT_PARTITIONS) as usize;
        names.chunks((PARTITIONS_PER_REQUEST / partitions).max(1))
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
