//! Joins the symptoms of one cause into a spike.

use std::cmp::Reverse;

use base::CompactSort;
use recording::Recordings;

use crate::changes::Cluster;
use crate::gaps::gaps;
use crate::model::{Cause, Explanation, Query, Spike, UNMEASURED_DELAY_MS};
use crate::symptoms::{self, Symptom};

/// A crowded minute of a recording lacks some seconds, so a spike continues over this long a break.
const BREAK_MS_MAX: i64 = 5_000;

/// The spikes in recordings that cover [`Query::evidence_range`].
pub fn explain(recordings: &Recordings, query: &Query) -> Explanation {
    let cluster = Cluster::new(recordings);
    let mut spikes = merge(symptoms::find(&cluster, query));
    let omitted = spikes.len().saturating_sub(query.spikes_max);
    spikes
        .compact_sort_by_key(|it| Reverse((it.delay_ms.unwrap_or(UNMEASURED_DELAY_MS), it.end_ms)));
    spikes.truncate(query.spikes_max);
    spikes.compact_sort_by_key(|it| (it.start_ms, it.node));
    for spike in &mut spikes {
        if let Some(consequences) = cluster.consequences(spike) {
            spike.sentence += &format!(" {consequences}");
        }
    }
    Explanation { spikes, omitted, gaps: gaps(recordings, query) }
}

fn merge(mut symptoms: Vec<Symptom>) -> Vec<Spike> {
    symptoms.compact_sort_by(|one, other| {
        (source(one), one.spike.start_ms).cmp(&(source(other), other.spike.start_ms))
    });
    symptoms.dedup_by(|next, kept| {
        let continues = source(next) == source(kept)
            && next.spike.start_ms.saturating_sub(kept.spike.end_ms) <= BREAK_MS_MAX;
        if continues {
            kept.spike.end_ms = kept.spike.end_ms.max(next.spike.end_ms);
            kept.spike.delay_ms = kept.spike.delay_ms.max(next.spike.delay_ms);
            if next.weight > kept.weight {
                kept.weight = next.weight;
                kept.spike.sentence = std::mem::take(&mut next.spike.sentence);
            }
        }
        continues
    });
    symptoms.into_iter().map(|it| it.spike).collect()
}

fn source(Symptom { spike, .. }: &Symptom) -> (Cause, i32, Option<&str>) {
    (spike.cause, spike.node, spike.client_id.as_deref())
}
