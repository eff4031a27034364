//! The tags of the fields that Corelane adds to Kafka's messages. Kafka counts its own from 0.
//!
//! `docs/contributing/private_protocol.md` specifies the layouts. A released layout never changes,
//! so another layout needs another tag.

/// On a partition of AlterPartition, the sender asks to leave the ISR.
pub const RESIGNATION_TAG: u32 = 10_000;
/// In BrokerHeartbeat, the controller collects sizes and moves replicas between directories.
pub const BALANCING_TAG: u32 = 10_001;
/// In an ApiVersions request, the sender claims a broker's identity.
pub const IDENTITY_TAG: u32 = 10_002;
/// In ApiVersions, a leader offers streaming. In Fetch, a follower counts the responses received.
pub const STREAMING_TAG: u32 = 10_003;
/// In DescribeQuorum, a client asks for the permission to stop a node.
pub const SAFE_STOP_TAG: u32 = 10_004;
/// In BrokerHeartbeat, a broker reports its logs of partitions without a leader.
pub const LOG_REPORT_TAG: u32 = 10_005;
/// In DescribeQuorum, a client reads the reports on partitions without a leader.
pub const OFFLINE_PARTITIONS_TAG: u32 = 10_006;
/// On a partition of AlterPartition, a leader with a damaged log names its successor.
pub const HANDOVER_TAG: u32 = 10_007;
/// In DescribeProducers, the sender asks the broker to check its logs instead.
pub const VERIFY_TAG: u32 = 10_008;
/// In a Fetch of the metadata log, the nodes compare their wall clocks.
pub const CLOCK_TAG: u32 = 10_009;
/// In BrokerHeartbeat, a broker reports on its own health and on that of its peers.
pub const HEALTH_TAG: u32 = 10_010;
/// In any message, the fields of `private_schemas/envelope.txt`.
pub const ENVELOPE_TAG: u32 = 10_011;
/// On a partition of DescribeLogDirs, a leader reports its remote size and its copy lag.
pub const COPY_STATUS_TAG: u32 = 10_405;
/// On a directory of DescribeLogDirs, a broker reports that the directory is full.
pub const FULL_DIRECTORY_TAG: u32 = 10_406;
/// In DescribeLogDirs, a client asks for the broker's recent traffic instead.
pub const TRAFFIC_TAG: u32 = 10_407;
/// On a partition of DescribeLogDirs, a broker reports damage or pending checks.
pub const DAMAGE_TAG: u32 = 10_408;
/// In a DescribeQuorum response, the controller lists the nodes whose clocks disagree.
pub const CLOCK_SKEWS_TAG: u32 = 10_410;
/// In DescribeQuorum, a client asks for the brokers that the controller finds unhealthy.
pub const DEMOTIONS_TAG: u32 = 10_411;
/// In DescribeLogDirs, a client asks for the recent activity of the broker's clients instead.
pub const CLIENTS_TAG: u32 = 10_412;
/// In DescribeCluster, a client asks for a page of the node's flight recorder instead.
pub const RECORDING_TAG: u32 = 10_413;

#[cfg(test)]
mod tests {
    use super::*;

    /// Each tag with the number that other releases expect.
    const TAGS: &[(u32, u32)] = &[
        (RESIGNATION_TAG, 10_000),
        (BALANCING_TAG, 10_001),
        (IDENTITY_TAG, 10_002),
        (STREAMING_TAG, 10_003),
        (SAFE_STOP_TAG, 10_004),
        (LOG_REPORT_TAG, 10_005),
        (OFFLINE_PARTITIONS_TAG, 10_006),
        (HANDOVER_TAG, 10_007),
        (VERIFY_TAG, 10_008),
        (CLOCK_TAG, 10_009),
        (HEALTH_TAG, 10_010),
        (ENVELOPE_TAG, 10_011),
        (COPY_STATUS_TAG, 10_405),
        (FULL_DIRECTORY_TAG, 10_406),
        (TRAFFIC_TAG, 10_407),
        (DAMAGE_TAG, 10_408),
        (CLOCK_SKEWS_TAG, 10_410),
        (DEMOTIONS_TAG, 10_411),
        (CLIENTS_TAG, 10_412),
        (RECORDING_TAG, 10_413),
    ];

    #[test]
    fn every_tag_keeps_a_number_of_its_own() {
        for (tag, number) in TAGS {
            assert_eq!(tag, number);
        }
        assert!(TAGS.is_sorted_by(|a, b| a.0 < b.0), "the tags must be unique and ascending");
        let defined = include_str!("extensions.rs").matches("\npub const ").count();
        assert_eq!(defined, TAGS.len(), "every tag must be in TAGS");
    }

    #[test]
    fn the_page_lists_every_tag_and_its_layout() {
        let page = include_str!("../../docs/contributing/private_protocol.md");
        let tags = Vec::from_iter(TAGS.iter().map(|it| it.0));
        for heading in ["Tagged fields", "Layouts"] {
            let section = page.split("\n## ").find(|it| it.starts_with(heading)).unwrap();
            let first_cells = section.lines().filter_map(|row| row.split('|').nth(1));
            let listed = first_cells.filter_map(|cell| cell.trim().parse::<u32>().ok());
            assert_eq!(Vec::from_iter(listed), tags, "{heading}");
        }
    }
}
