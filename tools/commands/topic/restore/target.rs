//! The new topic, which accepts no records until all of its replicas continue after the copies.

use base::{SortedMap, TopicId};
use client::{ConfigResource, Error, Result, requests};
use config::policy::Action;
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, Records};
use tiering::restore::MESSAGE_BYTES_MAX;

use super::source::Source;
use crate::configs::{self, Changes};
use crate::error::{check, fatal, single, unavailable};
use crate::parse::Pair;
use crate::session::{Backoff, ByPartition, Route, Session};
use crate::topic::policies::KnownPolicies;
use crate::topic::trim;

const MARKER_KEY: &str = "max.message.bytes";
const TIERING_KEY: &str = "remote.storage.enable";
/// Each limit on both tiers, with the limit on the disk.
const RETENTION_KEYS: [(&str, &str); 2] =
    [("retention.ms", "local.retention.ms"), ("retention.bytes", "local.retention.bytes")];
/// The last version of Fetch that identifies topics by name.
const FETCH_VERSION_MAX: i16 = 12;

pub(super) struct Target<'a> {
    name: &'a str,
    /// What the user has set.
    configs: SortedMap<&'a str, &'a str>,
}

impl<'a> Target<'a> {
    pub(super) fn new(name: &'a str, configs: &'a [Pair]) -> Result<Self> {
        let mut configs = SortedMap::from_iter(configs.iter().map(|it| (&*it.0, &*it.1)));
        match *configs.entry(TIERING_KEY).or_insert("true") {
            "true" => Ok(Self { name, configs }),
            _ => Err(fatal(format!("a restored topic needs {TIERING_KEY}=true"))),
        }
    }

    /// The id and partition count of an earlier run's topic. Any other topic is an error.
    pub(super) fn find_unfinished(&self, session: &mut Session) -> Result<Option<(TopicId, i32)>> {
        session.refresh(Some(&[self.name.into()]))?;
        let topic = session.metadata.topics.get(self.name);
        if topic.is_some_and(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
            return Ok(None);
        }
        let topic = session.metadata.topic(self.name)?;
        let found = (topic.topic_id, topic.partitions.len() as i32);
        match is_unfinished(&configs::describe(session, ConfigResource::Topic(self.name))?) {
            true => Ok(Some(found)),
            false => Err(fatal(format!(
                "topic {:?} exists; choose another name with --as, because deleting it may also \
                 delete the segments that you want to restore",
                self.name
            ))),
        }
    }

    /// Refuses a restore that a topic policy would stop only after the copying.
    pub(super) fn check_policies(&self, session: &mut Session, source: &Source) -> Result<()> {
        if self.trims(source).is_empty() {
            return Ok(());
        }
        KnownPolicies::of(session).check_action(self.name, Action::Trim).map_err(|error| {
            error
                .context("the first segments have deleted records, which the restore must trim")
                .hint(
                    "add the topic to the policy's except= until it is restored, or choose another \
                 name with --as",
                )
        })
    }

    /// The log start offsets that lie within a segment.
    fn trims(&self, source: &Source) -> ByPartition<i64> {
        let partitions = source.partitions.iter();
        let trimmed = partitions.filter(|(_, it)| it.start > it.pieces[0].segment.start_offset);
        trimmed.map(|(index, it)| ((self.name.into(), *index), it.start.0)).collect()
    }

    /// Returns the id, except in a dry run.
    pub(super) fn create(
        &self,
        session: &mut Session,
        partitions: i32,
        replication_factor: Option<i16>,
        dry_run: bool,
    ) -> Result<Option<TopicId>> {
        let mut send = |configs: &SortedMap<&str, &str>, validate_only| {
            let (configs, replicas) = (Vec::from_iter(configs.clone()), replication_factor);
            let topic =
                requests::new_topic(self.name, partitions, replicas.unwrap_or(-1), &configs);
            let mut request = requests::create_topic(topic);
            (request.validate_only, request.timeout_ms) =
                (validate_only, session.write_timeout_ms());
            let result = session.write(Route::Controller, &request, &|response, _| {
                let topic = single(response.topics)?;
                // After a lost response it exists. `find_unfinished` rejects any other topic.
                if topic.error_code != ErrorCode::TOPIC_ALREADY_EXISTS {
                    check(topic.error_code, &topic.error_message)?;
                }
                Ok(topic)
            });
            result.map_err(|it| it.context(format!("cannot create topic {:?}", self.name)))
        };
        // The default retention would delete old records at once. It still limits the disk.
        let defaults = send(&[(TIERING_KEY, "true")].into(), true)?.configs.unwrap_or_default();
        let default = |key: &str| defaults.iter().find(|it| it.name == key)?.value.as_deref();
        let mut configs: SortedMap<&str, &str> = self.configs.clone();
        for (total, local) in RETENTION_KEYS {
            if *configs.entry(total).or_insert("-1") == "-1"
                && let (Some(limit), Some("-2")) = (default(total), default(local))
                && limit != "-1"
            {
                configs.entry(local).or_insert(limit);
            }
        }
        send(&configs, true)?;
        if dry_run {
            return Ok(None);
        }
        let marker = MESSAGE_BYTES_MAX.to_string();
        configs.insert(MARKER_KEY, &marker);
        send(&configs, false)?;
        let mut backoff = Backoff::new(session.timeout);
        loop {
            match self.find_unfinished(session)? {
                Some((id, _)) => return Ok(Some(id)),
                None => backoff.after(unavailable("the brokers do not list the new topic"))?,
            }
        }
    }

    /// Waits until the leader has read from the last of the partition's first `segments`. It
    /// reports that only if it is a Corelane node, and only to those who may describe the cluster.
    /// Returns the error of that read. Any other failure says nothing about the copy.
    pub(super) fn await_read(
        &self,
        session: &mut Session,
        index: i32,
        segments: u64,
    ) -> Result<Option<Error>> {
        let mut backoff = Backoff::new(session.timeout);
        loop {
            session.refresh(Some(&[self.name.into()]))?;
            let results = session.on_leaders(&[(self.name.into(), index)], &|client, led| {
                let tiers = cluster_query::tiers(client, &[(self.name.into(), index)])?;
                Ok(vec![(led[0].clone(), single(tiers.into_values().collect())?)])
            });
            let Some(status) = single(results.into_values().collect())??.status else {
                return Ok(None);
            };
            match status.error {
                _ if status.remote_segments < segments => {
                    backoff.after(unavailable("the leader has not read the first copy"))?;
                }
                None => return Ok(None),
                Some(error) => {
                    return Ok(Some(fatal(format!(
                        "the leader of {}-{index} cannot read the first copy: {error}; check that \
                         --server-config has its store and keys",
                        self.name
                    ))));
                }
            }
        }
    }

    /// Admits producers, once no election can bring back an empty log.
    pub(super) fn open(&self, session: &mut Session, id: TopicId, source: &Source) -> Result<()> {
        if self.find_unfinished(session)?.is_none_or(|(current, _)| current != id) {
            return Err(fatal(format!("topic {:?} was deleted during the restore", self.name)));
        }
        for (&index, partition) in &source.partitions {
            let mut backoff = Backoff::new(session.timeout);
            while let Err(error) = self.verify(session, index, partition.start.0, partition.end().0)
            {
                backoff.after(error.context(format_args!("{}-{index}", self.name)))?;
                session.refresh(Some(&[self.name.into()]))?;
            }
        }
        let starts = self.trims(source);
        trim::delete_records(session, self.name, &starts).into_iter().collect::<Result<()>>()?;
        let set = self.configs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
        let delete = (!self.configs.contains_key(MARKER_KEY)).then(|| MARKER_KEY.to_owned());
        let changes = Changes::confirmed(set.collect(), delete.into_iter().collect());
        changes.apply(session, ConfigResource::Topic(self.name)).map(drop)
    }

    /// Checks that every replica has reached `end`, and that the leader can read the copies.
    fn verify(&self, session: &mut Session, index: i32, start: i64, end: i64) -> Result<()> {
        let leader = session.metadata.leader(self.name, index)?;
        let replicas = session.metadata.partition(self.name, index)?.replica_nodes.clone();
        let mut fetch = |broker, offset| -> Result<PartitionData> {
            let mut request = requests::fetch(self.name, index, offset, 1);
            request.min_bytes = (offset < end).into();
            request.max_wait_ms = 1_000;
            let (_, response) = session
                .inspect(Route::Broker(broker), &|it| it.call_up_to(FETCH_VERSION_MAX, &request))?;
            check(response.error_code, &None)?;
            single(single(response.responses)?.partitions)
        };
        let behind = |broker| {
            unavailable(format!("broker {broker} has not reached offset {end}; see its log"))
        };
        let first = fetch(leader, start)?;
        if first.error_code == ErrorCode::KAFKA_STORAGE_ERROR {
            return Err(unavailable(format!(
                "broker {leader} cannot read the copies; check its log, and that --server-config \
                 has its store and keys"
            )));
        } else if first.error_code != ErrorCode::OFFSET_OUT_OF_RANGE {
            check(first.error_code, &None)?;
        }
        for broker in replicas {
            let last = fetch(broker, end)?;
            if last.error_code.is_error() || last.high_watermark < end {
                return Err(behind(broker));
            }
        }
        match first.records {
            Some(Records::Bytes(batches)) if !batches.is_empty() => Ok(()),
            _ => Err(unavailable(format!("broker {leader} returns no restored records"))),
        }
    }
}

/// Whether a topic with these configs is being restored.
pub(in crate::topic) fn is_unfinished(configs: &configs::Configs) -> bool {
    let value = |key: &str| configs.get(key)?.value.as_deref();
    value(TIERING_KEY) == Some("true") && value(MARKER_KEY) == Some(&MESSAGE_BYTES_MAX.to_string())
}
