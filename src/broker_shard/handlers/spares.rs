//! Reuses the allocations of Produce and Fetch requests.

use base::Spares;
use broker_codecs::{FetchKey, FetchPosition};
use shard_messages::Fetched;
use smart_default::SmartDefault;

use super::pending_fetch::IncrementalFetch;

const SPARE_STATES_MAX: usize = 64;

/// A bounded pool of boxed continuations.
#[derive(Debug, SmartDefault)]
pub(super) struct SpareStates<T>(Vec<Box<T>>);

#[derive(Debug, Default)]
pub(super) struct SpareFetches {
    pub(super) positions: Spares<(FetchKey, FetchPosition)>,
    pub(super) results: Spares<(FetchKey, Fetched)>,
    pub(super) borrowed_results: Spares<(FetchKey, &'static Fetched)>,
    pub(super) states: SpareStates<IncrementalFetch>,
}

impl<T: Default> SpareStates<T> {
    pub(super) fn take(&mut self) -> Box<T> {
        self.0.pop().unwrap_or_default()
    }

    /// The caller has emptied the state's lists.
    pub(super) fn recycle(&mut self, state: Box<T>) {
        if self.0.len() < SPARE_STATES_MAX {
            self.0.push(state);
        }
    }
}
