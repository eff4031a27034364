//! Generated request sequences must have the outcomes that were recorded from Kafka 4.4.0.
//!
//! `TransactionSequences.java` explains the notation. To record a table again, delete it and run
//! with `CORELANE_TEST_TARGET=kafka`.

use std::fs;

use blackbox::{Running, Target, quick_java, target};

use super::start_at_version;

/// Precedes the one outcome that differs: a commit after the coordinator's timeout is fenced.
const LATE_COMMIT: &str = "[brief5 add3 timeout0] commit5: 48,48 CompleteAbort/1 +1 |";

/// Version 0 has the same rules, but there Kafka fails on the requests of version 2 clients.
#[test]
fn version_1() {
    check(1);
}

#[test]
fn version_2() {
    check(2);
}

fn check(level: i16) {
    let settings = [
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "20"),
        ("transaction.state.log.num.partitions", "4"),
    ];
    let broker = start_at_version(level, &settings);
    let mut command = quick_java("TransactionSequences");
    let actual =
        Running::start(command.args([broker.address(), level.to_string()])).finish().ok().stdout;
    let table =
        xtask::workspace_root().join(format!("tests/blackbox/golden/transactions_v{level}.txt"));
    if target() == Target::Kafka && !table.exists() {
        fs::write(&table, &actual).expect("recording the table");
    }
    let mut expected = fs::read_to_string(table).expect("reading the table");
    if level == 2 && target() != Target::Kafka {
        let [kafka, ours] = [48, 90].map(|code| format!("{LATE_COMMIT} {code},{code}"));
        assert!(expected.contains(&kafka));
        expected = expected.replace(&kafka, &ours);
    }
    let differences: String = std::iter::zip(expected.lines(), actual.lines())
        .filter(|(expected, actual)| expected != actual)
        .map(|(expected, actual)| format!("\nKafka:  {expected}\nactual: {actual}"))
        .collect();
    assert!(differences.is_empty(), "{differences}");
    assert_eq!(actual.lines().count(), expected.lines().count());
}
