//! Names of topics, and the topics that the broker itself keeps something in.

pub use metadata::{OFFSETS_TOPIC, is_internal_topic as is_internal};

/// The topic name in the metadata log's directory name. The broker does not host it.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// Transactions.
pub const TRANSACTIONS_TOPIC: &str = txn::TRANSACTION_STATE_TOPIC;
/// Share groups.
pub const SHARE_TOPIC: &str = share_state::SHARE_STATE_TOPIC;
/// Remote segments. As in Kafka, it does not count as internal.
pub const REMOTE_METADATA_TOPIC: &str = tiering::METADATA_TOPIC;

/// Whether a topic may have this name (`Topic.isValid`).
pub fn is_valid_name(name: &str) -> bool {
    metadata::topic_name_error(name).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kafkas() {
        let longest = "a".repeat(metadata::TOPIC_NAME_LENGTH_MAX);
        for valid in ["a", "a.b_c-9", "...", longest.as_str()] {
            assert!(is_valid_name(valid), "{valid}");
        }
        let too_long = "a".repeat(metadata::TOPIC_NAME_LENGTH_MAX + 1);
        for invalid in ["", ".", "..", "a b", "a/b", "ä", too_long.as_str()] {
            assert!(!is_valid_name(invalid), "{invalid}");
        }
        assert!([OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_TOPIC].into_iter().all(is_internal));
        assert!(is_internal("__consumer_offsets") && !is_internal("orders"));
    }
}
