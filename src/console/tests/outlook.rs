//! The metrics of certificates, disks and missing nodes.

use telemetry::ReplicaProgress;

use super::*;
use crate::{Disk, TlsStores};

#[test]
fn certificates_and_disks_are_exported() {
    let stores =
        TlsStores { listener: "L".into(), validity: Some([3, 8]), has_reload_failed: true };
    let disk = Disk { path: "/a".into(), total_bytes: 9, usable_bytes: 2 };
    let process = Process { tls: vec![stores], disks: vec![disk], ..Process::default() };
    let text = crate::metrics::render(&sample(1, |_| {}), &History::default(), &process);
    let expected = [
        r#"corelane_tls_certificate_start_time_seconds{listener="L"} 3"#,
        r#"corelane_tls_certificate_expiry_time_seconds{listener="L"} 8"#,
        r#"corelane_tls_reload_failed{listener="L"} 1"#,
        r#"corelane_disk_total_bytes{path="/a"} 9"#,
        r#"corelane_disk_usable_bytes{path="/a"} 2"#,
    ];
    assert_lines(&text, &expected);
}

#[test]
fn the_leader_names_silent_voters_and_fenced_brokers() {
    let mut sample = sample(1, |_| {});
    sample.node.quorum = quorum(true, None);
    assert!(!body("/metrics", &sample, &History::default()).contains("corelane_peer_missing"));
    let report = Arc::make_mut(sample.node.quorum.as_mut().unwrap());
    report.wall_ms = 60_000;
    for (id, last_fetch_ms) in [(1, Some(59_000)), (2, Some(40_000)), (3, None), (4, None)] {
        let (id, is_voter) = (NodeId(id), id < 4);
        let progress = ReplicaProgress { id, is_voter, log_end_offset: None, last_fetch_ms };
        report.raft.as_mut().unwrap().progress.push(progress);
    }
    let text = body("/metrics", &sample, &History::default());
    let found = text.lines().filter_map(|it| it.strip_prefix("corelane_peer_missing"));
    let expected = [
        r#"{peer="1",role="voter"} 0"#,
        r#"{peer="2",role="voter"} 1"#,
        r#"{peer="3",role="voter"} 1"#,
        r#"{peer="1",role="broker"} 1"#,
    ];
    assert_eq!(Vec::from_iter(found), expected);
}
