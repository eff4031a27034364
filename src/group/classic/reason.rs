//! Why a rebalance starts, for the log.

/// Clients send at most this much (KIP-800). A longer reason is truncated.
const CLIENT_REASON_BYTES_MAX: usize = 255;

/// The cause of a rebalance.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reason<'a> {
    pub(super) cause: &'static str,
    /// The member that triggered it.
    pub(super) member: Option<&'a str>,
    /// The reason in that member's request.
    pub(super) client: Option<&'a str>,
}

impl<'a> Reason<'a> {
    pub(super) fn new(cause: &'static str) -> Self {
        Self { cause, member: None, client: None }
    }

    pub(super) fn member(cause: &'static str, member: &'a str, client: Option<&'a str>) -> Self {
        let client = client.filter(|text| !text.is_empty());
        let client = client.map(|text| &text[..text.floor_char_boundary(CLIENT_REASON_BYTES_MAX)]);
        Self { cause, member: Some(member), client }
    }
}
