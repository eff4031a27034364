//! The library of the black-box tests: nodes as processes, clients, and Kafka's tools.
//!
//! `CORELANE_TEST_TARGET=kafka` runs the tests against Apache Kafka, to validate their
//! expectations. Depends on `harness`, `client` and `admin_client`. The tests share only the
//! broker's codecs (`protocol`, `records`), which `tests/crossproof` compares with Kafka's classes.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests start processes, wait for them and talk to sockets"
)]
#![allow(clippy::print_stderr, reason = "diagnostics of a failed test")]

mod broker;
mod certificates;
mod cluster;
pub mod connection;
mod manual;
mod mixed;
mod node_client;
mod process;
pub mod responses;
mod shared_jvm;
mod test_client;
mod test_setup;
mod tools;
pub mod wire;

pub use broker::loop_disk::{has_loop_disks, on_loop_disks};
pub use broker::{Broker, Target, backend, corelane, free_port, free_ports, target};
pub use certificates::{Certificates, STORE_PASSWORD};
pub use cluster::{Cluster, segments};
pub use harness::{CLUSTER_ID, Program, Quorum};
pub use manual::shell_block;
pub use mixed::{Layout, MixedCluster, Roles};
pub use node_client::{NodeClient, PlainRecord};
pub use process::{
    Finished, POLL_INTERVAL, Running, WAIT_TIMEOUT, allow_open_files, await_that, signal,
};
pub use shared_jvm::run_java;
pub use test_client::TestClient;
pub use test_setup::single_record_batch;
pub use tools::{java_classes, kcat, python, quick_java, tool_at};

/// Whether `text` matches the patterns of `expected` line by line, ignoring trailing whitespace.
pub fn text_matches(text: &str, expected: &str) -> bool {
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let patterns: Vec<&str> = expected.trim_end().lines().collect();
    lines.len() == patterns.len()
        && lines.iter().zip(&patterns).all(|(line, pattern)| line_matches(line, pattern))
}

/// Whether a line matches a pattern in which `*` is a wildcard.
pub fn line_matches(line: &str, pattern: &str) -> bool {
    let mut pieces = pattern.split('*');
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = line.strip_prefix(first) else { return false };
    let mut pieces: Vec<&str> = pieces.collect();
    let Some(last) = pieces.pop() else { return rest.is_empty() };
    for piece in pieces {
        match rest.split_once(piece) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_any_substring() {
        let check =
            |line, pattern, expected| assert_eq!(line_matches(line, pattern), expected, "{line}");
        check("abc", "abc", true);
        check("abc", "a*", true);
        check("abc", "*c", true);
        check("abc", "a*c", true);
        check("abc", "a*d", false);
        check("abcd", "abc", false);
        check("a1b2c", "a*b*c", true);
        check("a1c", "a*b*c", false);
        check("", "*", true);
    }
}
