//! Which records a search matches and where it ends, for `corelane consume` and the console.
//!
//! Depends on: `base`, `cluster_state`, `records`. Deliberately absent: requests, which are in
//! `cluster_query` and `commands`, and regular expressions, whose cost for one record has no small
//! bound.

mod filter;
mod steps;

pub use filter::{Comparison, Criteria, Filter, LateRecords};
pub use steps::{FoundRecord, SearchPage, SearchQuery, SearchRequest, SearchedTopic};
