//! Decides whether a cluster's nodes can be replaced with Corelane, one at a time.

use base::SortedMap;
use client::{KAFKA_3_9_LEVEL, Software};
use cluster_state::Condition;
use metadata::{METADATA_VERSION, MetadataVersion, supported_features};

use super::facts::{Facts, Node, Process, QueryError};
use super::findings::{Findings, all, listed};
use super::settings::{self, is_true};
use crate::report::counted;

pub(super) const ZOOKEEPER: &str = "Corelane cannot join a cluster that uses ZooKeeper. Upgrade to \
    Kafka 3.9 and complete its migration to KRaft first";

/// Lists the nodes by their software.
pub(super) fn describe(facts: &Facts, findings: &mut Findings) {
    let partitions = facts.topics.values().map(|it| it.partitions.len()).sum();
    let (nodes, topics) =
        (counted(facts.nodes.len(), "node"), counted(facts.topics.len(), "topic"));
    let text =
        format!("{}, {nodes}, {topics}, {}", facts.cluster_id, counted(partitions, "partition"));
    findings.ok("cluster", text);
    for (id, process) in facts.processes() {
        let is_voter = facts.quorum.iter().flat_map(|it| &it.voters).any(|it| it.id == id);
        let roles = match facts.nodes.get(&id) {
            Some(Node::Broker(_)) if is_voter => "broker and controller",
            Some(Node::Broker(_)) => "broker",
            _ => "controller",
        };
        findings.ok(id, format!("{}, {roles}", process.software));
    }
}

pub(super) fn check(facts: &Facts, findings: &mut Findings) {
    for (&id, node) in &facts.nodes {
        match node {
            Node::Broker(Ok(process)) | Node::Controller(Ok(process)) => {
                check_process(id, process, findings);
            }
            Node::Broker(Err(error)) => findings.unchecked(id, error),
            Node::Controller(Err(error)) => {
                let advice = "If its listener needs other settings, pass --controller-config";
                let cause = format!("{}. {advice}", error.cause);
                findings.unchecked(id, &QueryError { cause, is_transient: error.is_transient });
            }
            Node::Voter | Node::Fenced => {
                let cause = "stopped or fenced. Start it, or move its replicas and unregister it";
                findings.unchecked(id, &QueryError::transient(cause.to_owned()));
            }
        }
    }
    if !facts.uses_zookeeper() {
        check_features(facts, findings);
        check_quorum(facts, findings);
    }
    check_topics(facts, findings);
    check_partitions(facts, findings);
}

/// Reports the topics that could not be checked, grouped by the cause.
pub(super) fn report_topic_errors<'a>(
    hidden: impl Iterator<Item = &'a String>,
    errors: impl Iterator<Item = (&'a String, &'a QueryError)>,
    findings: &mut Findings,
) {
    let denied = "Metadata was denied. Grant Describe and DescribeConfigs on all topics";
    let mut causes: SortedMap<_, Vec<_>> = SortedMap::new();
    let errors = errors.map(|(name, error)| (name, (error.cause.as_str(), error.is_transient)));
    for (name, cause) in hidden.map(|name| (name, (denied, false))).chain(errors) {
        causes.entry(cause).or_default().push(name);
    }
    for ((cause, is_transient), names) in causes {
        let cause = format!("{}: {cause}", listed(&names, "topic"));
        findings.unchecked("topics", &QueryError { cause, is_transient });
    }
}

fn check_process(id: i32, process: &Process, findings: &mut Findings) {
    let mut is_kraft = true;
    match process.software {
        Software::KafkaWithZooKeeper => {
            is_kraft = false;
            findings.blocker(id, ZOOKEEPER);
        }
        Software::Kafka(None | Some(..KAFKA_3_9_LEVEL)) => {
            findings.blocker(id, "this release is too old. Upgrade to Kafka 3.9 or later first");
        }
        Software::Kafka(Some(KAFKA_3_9_LEVEL)) => {
            let text = "as in an upgrade to Kafka 4, clients before 2.1 will be rejected, and by \
                        default so will timestamps over an hour ahead";
            findings.warning(id, text);
        }
        Software::Kafka(Some(level)) if level > MetadataVersion::LATEST.level() => {
            let text = "this release is too new, or has unstable features enabled. Use a Corelane \
                        release that supports it";
            findings.blocker(id, text);
        }
        Software::Kafka(_) | Software::Corelane => {}
    }
    let migration = "zookeeper.metadata.migration.enable";
    if process.is_migrating_from_zookeeper
        || process.configs.as_ref().is_ok_and(|it| is_true(&it.visible, migration))
    {
        let text = format!(
            "the migration from ZooKeeper is unfinished. Finalize it: remove {migration} and \
             restart the node"
        );
        findings.blocker(id, text);
    }
    if let Some(configs) = findings.require(id, &process.configs) {
        settings::check_node(id, configs, is_kraft, findings);
    }
    let Some(dirs) = findings.require(id, &process.log_dirs) else { return };
    if !dirs.offline.is_empty() {
        let text = format!("offline log directories: {}. Replace the disks", all(&dirs.offline));
        findings.blocker(id, text);
    }
    if !dirs.full.is_empty() {
        findings.not_yet(id, format!("full log directories: {}. Free space", all(&dirs.full)));
    }
}

fn check_features(facts: &Facts, findings: &mut Findings) {
    let (supported, obstacles) = (supported_features(), findings.obstacles());
    let enabled = || facts.features.iter().filter(|(_, level)| **level > 0);
    for (name, level) in enabled() {
        let text = match supported.iter().find(|(known, _)| known == name) {
            Some((_, range)) if (range.min..=range.max).contains(level) => continue,
            Some((_, range)) if *level < range.min => {
                format!("is too low. Upgrade it to {} or more with kafka-features.sh", range.min)
            }
            Some((_, range)) => format!(
                "is above Corelane's {}. Downgrade it, or use a Corelane release that supports it",
                range.max
            ),
            None => "is unknown to Corelane. Disable it with kafka-features.sh".to_owned(),
        };
        findings.blocker("features", format!("{name}={level} {text}"));
    }
    if !facts.features.contains_key(METADATA_VERSION) {
        let cause = format!("the bootstrap server does not report {METADATA_VERSION}");
        findings.unchecked("features", &QueryError::transient(cause));
    } else if findings.obstacles() == obstacles {
        let levels = enabled().map(|(name, level)| match MetadataVersion::of_level(*level) {
            Some(version) if name == METADATA_VERSION => format!("{name}={version}"),
            _ => format!("{name}={level}"),
        });
        findings.ok("features", all(levels));
    }
}

fn check_quorum(facts: &Facts, findings: &mut Findings) {
    let Some(quorum) = findings.require("quorum", &facts.quorum) else { return };
    let lagging: Vec<_> =
        quorum.voters.iter().filter(|it| !it.is_caught_up).map(|it| it.id).collect();
    let voters = counted(quorum.voters.len(), "voter");
    if lagging.is_empty() {
        findings.ok("quorum", format!("{voters} caught up, node {} leads", quorum.leader));
    } else {
        let text = format!("{} not caught up. Start them, or wait", listed(&lagging, "voter"));
        findings.not_yet("quorum", text);
    }
    if quorum.voters.len() <= quorum.majority() {
        let text = format!("with {voters}, there is no active controller while one restarts");
        findings.warning("quorum", text);
    }
}

fn check_topics(facts: &Facts, findings: &mut Findings) {
    let errors =
        facts.topics.iter().filter_map(|(name, it)| Some((name, it.configs.as_ref().err()?)));
    report_topic_errors(facts.hidden_topics.iter(), errors, findings);
}

fn check_partitions(facts: &Facts, findings: &mut Findings) {
    let obstacles = findings.obstacles();
    let reassigning = findings.require("partitions", &facts.reassignments);
    let [mut offline, mut unwritable, mut lagging, mut fragile]: [Vec<String>; 4] =
        Default::default();
    for (topic_name, topic) in &facts.topics {
        for partition in &topic.partitions {
            let name = format!("{topic_name}-{}", partition.index);
            let replication = facts.replication(topic, partition);
            if topic.configs.is_ok() && replication.replicas <= replication.required() {
                fragile.push(name.clone());
            }
            match partition.condition {
                Some(Condition::Offline) => offline.push(name),
                Some(Condition::UnderMinIsr) => unwritable.push(name),
                Some(Condition::UnderReplicated) => lagging.push(name),
                None => {}
            }
        }
    }
    let reassigning = reassigning.into_iter().flatten().cloned().collect();
    for (names, state) in [
        (offline, "offline. Start the brokers of their last ISR"),
        (unwritable, "below min.insync.replicas. Writes with acks=all are refused"),
        (lagging, "under-replicated. Wait until every replica is in sync"),
        (reassigning, "being reassigned. Wait, or cancel the reassignment"),
    ] {
        if !names.is_empty() {
            findings.not_yet("partitions", format!("{} {state}", listed(&names, "partition")));
        }
    }
    if findings.obstacles() == obstacles && facts.hidden_topics.is_empty() {
        findings.ok("partitions", "none offline, under-replicated or being reassigned");
    }
    if !fragile.is_empty() {
        let text = format!(
            "{} would be unavailable while a replica restarts. Raise the replication factor \
             above min.insync.replicas",
            listed(&fragile, "partition")
        );
        findings.warning("partitions", text);
    }
}
