//! The spikes of a step, as its results store them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What has delayed any client of the cluster during a step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Causes {
    /// Ordered by their start.
    pub(crate) spikes: Vec<Mark>,
    /// What the list may lack.
    pub(crate) gaps: Vec<String>,
}

/// A spike. Its times count from the end of the warm-up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) from_seconds: f64,
    pub(crate) to_seconds: f64,
    pub(crate) delay_ms: Option<u32>,
    pub(crate) cause: String,
    /// None if only the client saw it.
    pub(crate) node: Option<i32>,
    pub(crate) explanation: String,
}

impl fmt::Display for Mark {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from_seconds, cause, explanation, .. } = self;
        write!(formatter, "spike at {from_seconds:.1} s ({cause}): {explanation}")
    }
}
