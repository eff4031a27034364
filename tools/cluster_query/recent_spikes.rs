//! The latency spikes on the console's chart.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use recording::Missing;
use spikes::{Explanation, Query, THRESHOLD_MS};

use crate::round::Target;

/// The span of the chart.
const RANGE_MS: i64 = 300_000;
const SPIKES_MAX: usize = 50;
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const AGE_MAX: Duration = Duration::from_secs(4);

/// Keeps the last result, so that the brokers' load does not depend on the number of readers.
#[derive(Debug, Default)]
pub struct RecentSpikes {
    latest: Mutex<Option<(Instant, Arc<Explanation>)>>,
}

impl RecentSpikes {
    /// Waits for up to three seconds if it has to read the recordings of `targets`.
    pub fn get(&self, targets: impl FnOnce() -> Vec<Target>) -> Arc<Explanation> {
        let mut latest = self.latest.lock().expect("no holder panics");
        latest.take_if(|(read_at, _)| read_at.elapsed() > AGE_MAX);
        let (_, explanation) = latest.get_or_insert_with(|| {
            let explanation = Arc::new(read(targets()));
            (Instant::now(), explanation)
        });
        Arc::clone(explanation)
    }
}

fn read(targets: Vec<Target>) -> Explanation {
    let now_ms = client::now_ms();
    let range = now_ms - RANGE_MS..now_ms;
    let query = Query { range, threshold_ms: THRESHOLD_MS, spikes_max: SPIKES_MAX };
    let (mut nodes, mut skipped) = (Vec::new(), Vec::new());
    for Target { id, endpoint, .. } in targets {
        match endpoint {
            Ok(it) => nodes.push((id, it.address, it.settings)),
            Err(reason) => skipped.push((id, Missing::Unreachable(reason))),
        }
    }
    let mut all = client::recordings::collect_from(nodes, query.evidence_range(), READ_TIMEOUT);
    all.missing.extend(skipped);
    spikes::explain(&all, &query)
}
