//! Creates, checks and deletes the topics of a run.

use base::SortedSet;
use clap::{Args, value_parser};
use client::error::{fatal, is_denied, is_unsupported};
use client::requests::new_topic;
use client::session::Route;
use client::{Error, Session, succeeded};
use config::Pairs;
use protocol::{CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, Str};

use crate::leaders::describe;
use crate::results::Target;
use crate::topic_configs::{TopicConfigs, as_text};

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
    /// A config of a new topic, which an existing one must have already (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    topic_config: Vec<(String, String)>,
}

impl TopicOptions {
    /// The topics that do not exist. Fails if the shape of an existing one contradicts the options.
    pub(crate) fn missing(
        &self,
        session: &mut Session,
        names: &[String],
    ) -> Result<Vec<Str>, String> {
        let mut missing = Vec::from_iter(names.iter().map(|name| Str::from(name.as_str())));
        describe(session, &missing)?;
        self.check_shapes(session, names)?;
        missing.retain(|name| shape(session, name).is_none());
        Ok(missing)
    }

    /// Records what the topics really have, and fails if that contradicts the options. The session
    /// must have their metadata. `created` counts those that this process created.
    pub(crate) fn inspect(
        &self,
        session: &mut Session,
        names: &[String],
        created: usize,
        target: &mut Target,
    ) -> client::Result<()> {
        self.check_shapes(session, names).map_err(fatal)?;
        let differing = names.iter().filter(|it| shape(session, it) != shape(session, &names[0]));
        let mut differing = SortedSet::from_iter(differing.cloned());
        let (wanted, mut first) = (self.configs(), None::<TopicConfigs>);
        let described = TopicConfigs::describe(session, names, |name, configs| {
            configs.check(&wanted).map_err(|cause| {
                fatal(format!("topic {name:?} {cause}; --topic-config cannot change it"))
            })?;
            match &first {
                Some(first) => {
                    differing.extend((first.own != configs.own).then(|| name.to_owned()))
                }
                None => first = Some(configs),
            }
            Ok(())
        });
        match described {
            Ok(()) => {
                let first = first.unwrap_or_default();
                target.topic_config = as_text(&first.own);
                target.effective_config = as_text(&first.influential());
            }
            Err(error) if !is_denied(&error) && !is_unsupported(&error) => return Err(error),
            Err(_) if wanted.is_empty() || created == names.len() || self.topic.is_none() => {
                target.topic_config = as_text(&wanted);
            }
            Err(_) => target.unverified_config = as_text(&wanted),
        }
        target.differing_topics = Some(differing.len()).filter(|count| *count > 0);
        Ok(())
    }

    /// Returns how many topics it created. Another process may have created the rest meanwhile.
    pub(crate) fn create(&self, session: &mut Session, names: &[Str]) -> client::Result<usize> {
        let partitions = self.partitions.unwrap_or(DEFAULT_PARTITIONS);
        let default = session.metadata.brokers.len().clamp(1, DEFAULT_REPLICAS_MAX) as i16;
        let replicas = self.replication_factor.unwrap_or(default);
        let (configs, mut created) = (self.configs(), 0);
        let configs = Vec::from_iter(configs.iter().map(|(key, value)| (&**key, &**value)));
        for names in self.chunks(names) {
            let topics = names.iter().map(|name| new_topic(name, partitions, replicas, &configs));
            let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
            created += session.write(Route::Controller, &request, &|response, _| {
                let accepted = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS];
                let failed = response.topics.iter().find(|it| !accepted.contains(&it.error_code));
                let new = response.topics.iter().filter(|it| it.error_code == ErrorCode::NONE);
                failed.map_or(Ok(new.count()), |it| {
                    let error = Error::kafka(it.error_code, it.error_message.as_ref());
                    let cause = match it.error_code {
                        ErrorCode::INVALID_REPLICATION_FACTOR => " with this --replication-factor",
                        _ => "",
                    };
                    Err(error.context(format!("cannot create topic {:?}{cause}", &*it.name)))
                })
            })?;
        }
        Ok(created)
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

    /// The last value of a repeated key applies.
    fn configs(&self) -> Pairs {
        self.topic_config.iter().cloned().collect()
    }

    fn check_shapes(&self, session: &Session, names: &[String]) -> Result<(), String> {
        for name in names {
            let Some((partitions, replicas)) = shape(session, name) else { continue };
            if self.partitions.is_some_and(|wanted| wanted != partitions)
                || self.replication_factor.is_some_and(|wanted| wanted != replicas)
            {
                return Err(format!(
                    "topic {name:?} exists with {partitions} partitions and replication factor \
                     {replicas}; --partitions and --replication-factor cannot change it"
                ));
            }
        }
        Ok(())
    }

    fn chunks<'a>(&self, names: &'a [Str]) -> std::slice::Chunks<'a, Str> {
        let partitions = self.partitions.unwrap_or(DEFAULT_PARTITIONS) as usize;
        names.chunks((PARTITIONS_PER_REQUEST / partitions).max(1))
    }
}

/// The partition count and the replication factor of a topic, if it exists.
fn shape(session: &Session, name: &str) -> Option<(i32, i16)> {
    let partitions = &session.metadata.topics.get(name)?.partitions;
    Some((partitions.len() as i32, partitions.first()?.replica_nodes.len() as i16))
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
