//! Every API and topic config has a row, or a reason why it needs none.

use protocol::ApiKey;

const SOURCES: [&str; 5] = [
    include_str!("../holds.rs"),
    include_str!("at_limit.rs"),
    include_str!("batches.rs"),
    include_str!("nodes.rs"),
    include_str!("tokens.rs"),
];
const TOPIC_CONFIGS: &str = include_str!("../../src/config/keys/topic.txt");

/// A reason, and the names to which it applies.
type Exemptions = &'static [(&'static str, &'static [&'static str])];

const APIS_WITHOUT_ROW: Exemptions = &[
    (
        "it has no array, and concerns one member, producer or node",
        &[
            "AddOffsetsToTxn",
            "AllocateProducerIds",
            "Heartbeat",
            "InitProducerId",
            "RemoveRaftVoter",
            "UnregisterController",
        ],
    ),
    ("it lists only the APIs or the nodes", &["ApiVersions", "DescribeCluster"]),
    (
        "it lists only the listeners and the features of one controller",
        &["AddRaftVoter", "ControllerRegistration", "UpdateRaftVoter"],
    ),
    ("sasl.server.max.receive.size limits it", &["SaslAuthenticate", "SaslHandshake"]),
    ("the row of each forwarded request includes one", &["Envelope"]),
    (
        "no node advertises it",
        &["GetTelemetrySubscriptions", "PushTelemetry", "StreamsGroupTopologyDescriptionUpdate"],
    ),
];

const CONFIGS_WITHOUT_ROW: Exemptions = &[
    ("it has no effect", &["compression.lz4.level", "preallocate"]),
    (
        "it only decides whether something is refused",
        &[
            "errors.deadletterqueue.group.enable",
            "max.decompressed.message.bytes",
            "min.insync.replicas",
            "unclean.leader.election.enable",
        ],
    ),
    (
        "it only delays or omits work that has a row",
        &[
            "min.compaction.lag.ms",
            "remote.copy.lag.bytes",
            "remote.copy.lag.ms",
            "remote.log.copy.disable",
        ],
    ),
    (
        "it only allows deleting remote segments, as deleting the topic does",
        &["remote.log.delete.on.disable"],
    ),
];

/// The names that have both a row and a reason, or neither.
fn mismatches<'a>(
    names: impl Iterator<Item = &'a str>,
    has_row: impl Fn(&str, &str) -> bool,
    exemptions: Exemptions,
) -> Vec<&'a str> {
    let is_exempt = |name| exemptions.iter().any(|(_, names)| names.contains(&name));
    names.filter(|name| SOURCES.iter().any(|it| has_row(it, name)) == is_exempt(*name)).collect()
}

#[test]
fn every_api_has_a_row_or_a_reason() {
    let advertised = ApiKey::all().filter(|it| it.advertised_versions(true).is_some());
    let has_row = |source: &str, name: &str| {
        let request = format!("{name}Request");
        let mut words = source.split(|it: char| !it.is_alphanumeric());
        words.any(|word| word == request)
    };
    // These requests only prepare other rows.
    let is_setup =
        |name: &str| ["AddOffsetsToTxn", "DescribeCluster", "InitProducerId"].contains(&name);
    let has_row = |source: &str, name: &str| !is_setup(name) && has_row(source, name);
    assert_eq!(mismatches(advertised.map(ApiKey::name), has_row, APIS_WITHOUT_ROW), [""; 0]);
}

#[test]
fn every_topic_config_has_a_row_or_a_reason() {
    let lines = TOPIC_CONFIGS.lines().filter(|it| !it.starts_with('#'));
    let names = lines.filter_map(|it| it.split('\t').next());
    let has_row = |source: &str, name: &str| source.contains(&format!("\"{name}\""));
    assert_eq!(mismatches(names, has_row, CONFIGS_WITHOUT_ROW), [""; 0]);
}
