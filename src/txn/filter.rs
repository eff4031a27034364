//! The filters of ListTransactions.

use std::sync::Arc;

use base::{ProducerId, SortedSet};
use protocol::{ErrorCode, ListTransactionsRequest, Str};
use regex_automata::meta::Regex;

use crate::pattern::compile;
use crate::state::State;

/// Selects transactional ids. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ListFilter {
    /// One bit per selected state.
    states: u8,
    producer_ids: Arc<SortedSet<i64>>,
    /// Negative for no filter.
    longer_than_ms: i64,
    pattern: Option<Regex>,
}

impl ListFilter {
    /// The filters of a request.
    ///
    /// # Errors
    /// `INVALID_REGULAR_EXPRESSION` if the id pattern is invalid or too large.
    pub fn new(request: &ListTransactionsRequest) -> Result<Self, ErrorCode> {
        let named = request.state_filters.iter().filter_map(|name| State::from_name(name));
        let named = named.fold(0, |states, state| states | bit(state));
        let pattern = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
        let pattern = pattern.map(|it| compile(it).ok_or(ErrorCode::INVALID_REGULAR_EXPRESSION));
        Ok(Self {
            states: if request.state_filters.is_empty() { u8::MAX } else { named },
            producer_ids: Arc::new(request.producer_id_filters.iter().copied().collect()),
            longer_than_ms: request.duration_filter,
            pattern: pattern.transpose()?,
        })
    }

    pub(crate) fn selects(
        &self,
        id: &str,
        state: State,
        producer_id: ProducerId,
        duration_ms: i64,
    ) -> bool {
        self.states & bit(state) != 0
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&producer_id.0))
            && (self.longer_than_ms < 0 || duration_ms > self.longer_than_ms)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(id.as_bytes()))
    }
}

/// The distinct state filters of a request that name no state.
pub fn unknown_states(request: &ListTransactionsRequest) -> Vec<Str> {
    let unknown = request.state_filters.iter().filter(|name| State::from_name(name).is_none());
    unknown.cloned().collect::<SortedSet<_>>().into_iter().collect()
}

fn bit(state: State) -> u8 {
    1 << state as u8
}
