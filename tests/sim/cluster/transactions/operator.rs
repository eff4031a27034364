//! An admin client that moves leaders and upgrades the feature.

use bytes::Bytes;
use protocol::UpdateFeaturesRequest;
use protocol::update_features_request::FeatureUpdateKey;

use super::Context;
use crate::cluster::actors::{
    Actor, Next, Outcome, Phase, Pipeline, Progress, Target, Topics, move_leader,
};
use crate::cluster::checkers::transactions::Ledger;
use crate::cluster::limits::pick;
use crate::cluster::plan::TRANSACTION_VERSION;

/// A source of disturbances, so it does not matter whether each request succeeds.
#[derive(Debug)]
pub(super) struct Operator {
    brokers: Vec<usize>,
}

impl Operator {
    pub(super) fn new(brokers: Vec<usize>) -> Self {
        Self { brokers }
    }
}

impl Actor<Ledger> for Operator {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase != Phase::Faults {
            return Next::Exit;
        }
        if cx.random.chance(70) {
            return Next::Sleep(cx.up_to_ms(800));
        }
        let target = Target::Node(pick(cx.random, &self.brokers));
        let level = cx.image.feature_level(TRANSACTION_VERSION);
        if level < 2 && cx.random.chance(20) {
            let update = FeatureUpdateKey {
                feature: TRANSACTION_VERSION.into(),
                max_version_level: level + 1,
                ..Default::default()
            };
            let request =
                UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
            return Next::Send(Pipeline::new(target, 1, &request));
        }
        Next::Send(move_leader(cx, target, Ledger::TOPICS))
    }

    fn on_responses(&mut self, _: &mut Context<'_>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Continue)
    }
}
