//! Distinguishes a lost object from one whose deletion the replica has yet to read.
//!
//! A deletion is recorded before its objects are removed. So an object is lost only if metadata
//! that was read after the store's response still has its segment.

use base::{Instant, Map, Token, Uuid};

use super::catalog::{Catalog, Failure, FailureKind};

/// Beyond this many segments, all are confirmed again.
const SEGMENTS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Missing {
    /// When the store first lacked an object of each segment.
    since: Map<Uuid, Instant>,
    /// The logs whose metadata has to be read again.
    pub(super) unreported: Vec<Token>,
}

impl Missing {
    /// Turns the failure for a missing object into [`FailureKind::NotReady`] until it is confirmed.
    pub(super) fn classify(
        &mut self,
        catalog: &dyn Catalog,
        log: Token,
        failure: Failure,
    ) -> Failure {
        let Some(download) = failure.download.filter(|it| it.is_missing) else { return failure };
        if self.since.len() >= SEGMENTS_MAX {
            self.since.clear();
        }
        let since = *self.since.entry(download.segment).or_insert_with(|| {
            self.unreported.push(log);
            download.at
        });
        match catalog.confirms(log, download.segment, since) {
            true => failure,
            false => Failure { kind: FailureKind::NotReady, ..failure },
        }
    }
}
