//! Predicts the verdict of the topic policies for requests that have no validation mode.

use client::{ConfigResource, Result};
use config::policy::{Action, Policies, TopicState, Violation};
use protocol::ErrorCode;

use crate::configs;
use crate::error::check;
use crate::session::Session;

/// The policies that the cluster discloses to this principal.
pub(super) struct KnownPolicies(Policies);

impl KnownPolicies {
    /// Unreadable configs are no error, because the cluster enforces its policies anyway.
    pub(super) fn of(session: &mut Session) -> Self {
        let all = configs::describe(session, ConfigResource::BrokerDefaults).unwrap_or_default();
        Self(Policies::read(all.values().filter_map(|it| Some((&*it.name, it.value.as_deref()?)))))
    }

    pub(super) fn check_action(&self, topic: &str, action: Action) -> Result<()> {
        refuse(self.0.denials(topic, action))
    }

    pub(super) fn check_replicas(&self, topic: &str, old: usize, new: usize) -> Result<()> {
        let state = |count| TopicState { replicas: Some(count), ..TopicState::default() };
        refuse(self.0.violations(topic, state(old), state(new)))
    }
}

fn refuse(mut violations: impl Iterator<Item = Violation>) -> Result<()> {
    violations.try_for_each(|it| check(ErrorCode::POLICY_VIOLATION, &Some(it.to_string().into())))
}
