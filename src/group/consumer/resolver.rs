//! Matches a group's regular expressions against the topics, in slices of bounded work.

use std::sync::Arc;

use acl::{Grants, Operation, Resource};
use metadata::Image;
use protocol::Str;

use super::group::Resolved;
use super::matcher::Matcher;
use super::pattern;

/// The work for a name, besides matching it.
const NAME_WORK: usize = 4;

/// A resolution in progress, on a snapshot of the metadata.
#[derive(Debug)]
pub(super) struct Resolver {
    image: Image,
    /// The permissions of the member whose heartbeat started it.
    grants: Grants,
    /// The last one is being matched.
    regexes: Vec<Str>,
    /// Its compiled form and the next topic to test.
    cursor: Option<(Matcher, Arc<str>)>,
    matched: Vec<Str>,
}

impl Resolver {
    pub(super) fn new(image: Image, grants: Grants, regexes: Vec<Str>) -> Self {
        Self { image, grants, regexes, cursor: None, matched: Vec::new() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.regexes.is_empty()
    }

    /// Runs one slice. Returns an expression with its topics if the slice completed it.
    pub(super) fn run_slice(&mut self, now_ms: i64, work_max: usize) -> Option<(Str, Resolved)> {
        let regex = self.regexes.last()?;
        let start = || pattern::compile(regex).map(|matcher| (matcher, Arc::default()));
        let (mut matcher, first) = match self.cursor.take().map_or_else(start, Ok) {
            Ok(cursor) => cursor,
            Err(error) => {
                // Kafka stored it. The group keeps the topics that it has matched so far.
                tracing::warn!(?regex, error, "cannot evaluate a stored regular expression");
                self.regexes.pop();
                return None;
            }
        };
        let mut work = work_max;
        for (name, _) in self.image.topic_ids().range_from(&*first) {
            let Some(is_match) = matcher.matches(name, &mut work) else {
                self.cursor = Some((matcher, Arc::clone(name)));
                return None;
            };
            work = work.saturating_sub(NAME_WORK);
            if is_match && self.grants.allows(Operation::Describe, Resource::Topic, name) {
                self.matched.push(Str::from(&**name));
            }
        }
        let topics = std::mem::take(&mut self.matched).into();
        let metadata_offset = self.image.provenance().last_offset.0;
        Some((self.regexes.pop()?, Resolved { topics, metadata_offset, timestamp_ms: now_ms }))
    }
}
