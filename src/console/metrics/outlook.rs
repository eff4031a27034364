//! What precedes an outage: expiring certificates, filling disks and missing nodes.

use super::exposition::{Definition, Exposition, labels};
use crate::{Disk, Process, Sample, TlsStores};

/// A running voter fetches at least twice a second.
const VOTER_SILENCE_MS_MAX: i64 = 10_000;

const DISK: [Definition<Disk>; 2] = [
    ("total_bytes", "The size of the directory's file system.", |it| it.total_bytes),
    ("usable_bytes", "Its free space.", |it| it.usable_bytes),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample, process: &Process) {
    for (name, help, value) in DISK {
        let each = process.disks.iter();
        let each = each.map(|it| (labels([("path", &it.path.display())]), value(it) as f64));
        out.family(&format!("corelane_disk_{name}"), help, each);
    }
    certificates(out, &process.tls);
    peers(out, sample);
}

fn certificates(out: &mut Exposition, stores: &[TlsStores]) {
    let mut family = |name: &str, help: &str, value: fn(&TlsStores) -> Option<i64>| {
        let each = stores
            .iter()
            .filter_map(|it| Some((labels([("listener", &it.listener)]), value(it)? as f64)));
        out.family(&format!("corelane_tls_{name}"), help, each);
    };
    let help = "The earliest expiry in the chain that the node presents, since 1970.";
    family("certificate_expiry_time_seconds", help, |it| it.validity.map(|[_, last]| last));
    let help = "When that certificate became valid, since 1970.";
    family("certificate_start_time_seconds", help, |it| it.validity.map(|[first, _]| first));
    let help = "1 if the store files have changed and cannot be used.";
    family("reload_failed", help, |it| Some(i64::from(it.has_reload_failed)));
}

/// Only the quorum's leader knows the voters' progress.
fn peers(out: &mut Exposition, sample: &Sample) {
    let Some(quorum) = &sample.node.quorum else { return };
    let Some(raft) = quorum.raft.as_ref().filter(|it| !it.progress.is_empty()) else { return };
    let voters = raft.progress.iter().filter(|it| it.is_voter).map(|it| {
        let is_silent =
            it.last_fetch_ms.is_none_or(|at| quorum.wall_ms - at > VOTER_SILENCE_MS_MAX);
        (it.id, "voter", is_silent)
    });
    let brokers = quorum.image.iter().flat_map(|image| image.brokers().values());
    let each = voters.chain(brokers.map(|it| (it.id, "broker", it.fenced)));
    let each = each.map(|(id, role, is_missing)| {
        (labels([("peer", &id), ("role", &role)]), f64::from(u8::from(is_missing)))
    });
    out.family("corelane_peer_missing", "1 for a silent voter or a fenced broker.", each);
}
