//! Topic name validation (`org.apache.kafka.common.internals.Topic`).

/// The reserved name of the metadata log.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// Committed offsets and groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub(crate) const REMOTE_METADATA_TOPIC: &str = "__remote_log_metadata";
/// The most characters of a name, so that `name-partition` and a suffix fit a file name.
pub const TOPIC_NAME_LENGTH_MAX: usize = 249;

/// Whether coordinators keep their state in this topic.
#[inline]
pub fn is_internal_topic(name: &str) -> bool {
    matches!(name, OFFSETS_TOPIC | "__transaction_state" | "__share_group_state")
}

/// Whether the brokers create this topic for themselves: the coordinators' or tiered storage's.
pub fn is_system_topic(name: &str) -> bool {
    is_internal_topic(name) || name == REMOTE_METADATA_TOPIC
}

/// Why `name` is not a valid topic name, if it is not.
pub fn topic_name_error(name: &str) -> Option<String> {
    let is_legal =
        |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-');
    // Java counts UTF-16 units; names of legal characters have one each.
    let length = name.encode_utf16().count();
    let reason = if name.is_empty() {
        "it is empty".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is reserved")
    } else if length > TOPIC_NAME_LENGTH_MAX {
        format!("it has {length} characters, and the limit is {TOPIC_NAME_LENGTH_MAX}")
    } else if !name.chars().all(is_legal) {
        format!("'{name}' has a character outside [a-zA-Z0-9._-]")
    } else {
        return None;
    };
    Some(format!("Cannot use this topic name: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_invalid_name_gets_its_reason() {
        let long = "a".repeat(250);
        let long_message = "it has 250 characters, and the limit is 249".to_owned();
        let other = |name: &str| format!("'{name}' has a character outside [a-zA-Z0-9._-]");
        let cases = [
            ("orders", None),
            ("a.b_c-D9", None),
            ("...", None),
            ("", Some("it is empty".to_owned())),
            (".", Some("'.' is reserved".to_owned())),
            ("..", Some("'..' is reserved".to_owned())),
            (long.as_str(), Some(long_message)),
            ("a b", Some(other("a b"))),
            ("größe", Some(other("größe"))),
        ];
        for (name, reason) in cases {
            let expected = reason.map(|reason| format!("Cannot use this topic name: {reason}"));
            assert_eq!(topic_name_error(name), expected, "{name}");
        }
    }
}
