//! How a broker proves to another that a connection is its own (decision 0065).
//!
//! The first request of the connection carries the incarnation id of the broker's registration.
//! That id is random, and only the metadata log has it. Kafka ignores the field.

use base::{NodeId, Uuid};
use protocol::extensions::IDENTITY_TAG;
use protocol::{ApiKey, ApiVersionsRequest, RequestFrame, UnknownTags};
use quota::Standing;

/// One process of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerIdentity {
    /// Its node id.
    pub node: NodeId,
    /// The incarnation id with which it registers.
    pub incarnation: Uuid,
}

impl BrokerIdentity {
    /// The tagged fields of an ApiVersions request that claims this identity.
    pub fn tags(self) -> UnknownTags {
        let value = [&self.node.0.to_be_bytes()[..], &self.incarnation.0].concat();
        UnknownTags(vec![(IDENTITY_TAG, value.into())])
    }

    fn claimed_by(frame: &RequestFrame) -> Option<Self> {
        let request: ApiVersionsRequest = frame.body().ok()?;
        let value = request.unknown_tags.get(IDENTITY_TAG)?;
        let (node, incarnation) = value.split_first_chunk()?;
        let incarnation = Some(Uuid(incarnation.try_into().ok()?)).filter(|id| !id.is_zero())?;
        Some(Self { node: NodeId(i32::from_be_bytes(*node)), incarnation })
    }
}

/// Who has sent a request, whatever its client id and replica id are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// It has claimed no identity. Kafka's brokers claim none.
    Client,
    /// It has claimed an identity that this node's metadata does not confirm, or not yet.
    Unverified,
    /// A registered broker.
    Broker,
}

/// The identity of an inbound connection.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) standing: Standing,
    /// Whether the next request must be examined.
    pub(crate) is_pending: bool,
    claim: Option<BrokerIdentity>,
}

impl Identity {
    pub(crate) const CLIENT: Self =
        Self { standing: Standing::Client, is_pending: false, claim: None };

    /// The identity of a new connection to the inter-broker listener.
    pub(crate) fn pending(standing: Standing) -> Self {
        Self { standing, is_pending: true, claim: None }
    }

    pub(crate) fn sender(&self) -> Sender {
        match (self.standing, self.claim) {
            (Standing::Broker, _) => Sender::Broker,
            (_, Some(_)) => Sender::Unverified,
            (_, None) => Sender::Client,
        }
    }

    /// Examines a request. Returns the previous standing if the connection is now a broker's. A
    /// claim is checked again with each request, because the login and the metadata may follow it.
    ///
    /// # Errors
    /// If the connection has failed its probation.
    pub(crate) fn examine(
        &mut self,
        frame: &RequestFrame,
        is_valid: impl FnOnce(BrokerIdentity) -> bool,
    ) -> Result<Option<Standing>, &'static str> {
        let is_handshake = frame.api_key == Some(ApiKey::ApiVersions);
        if is_handshake && self.claim.is_none() {
            self.claim = BrokerIdentity::claimed_by(frame);
        }
        if self.claim.is_some_and(is_valid) {
            self.is_pending = false;
            return Ok(Some(std::mem::replace(&mut self.standing, Standing::Broker)));
        }
        if self.standing == Standing::Probation && !(is_handshake && self.claim.is_some()) {
            return Err(FAILED_PROBATION);
        }
        self.is_pending = self.claim.is_some();
        Ok(None)
    }
}

/// Why a connection on probation is closed.
pub(crate) const FAILED_PROBATION: &str =
    "it is over a connection limit, and has not proved that it belongs to a broker";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_matches_its_stored_bytes() {
        let identity = BrokerIdentity { node: NodeId(7), incarnation: Uuid(*b"abcdefghijklmnop") };
        let unknown_tags =
            UnknownTags(vec![(10_002, b"\0\0\0\x07abcdefghijklmnop".to_vec().into())]);
        assert_eq!(identity.tags(), unknown_tags);
        let request = ApiVersionsRequest { unknown_tags, ..Default::default() };
        let frame = RequestFrame::of(1, None, 3, &request).unwrap();
        assert_eq!(BrokerIdentity::claimed_by(&frame), Some(identity));
    }
}
