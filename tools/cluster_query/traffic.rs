//! The recent traffic of a broker.

use bytes::Bytes;
use client::{Client, Result};
use cluster_state::Traffic;
use protocol::extensions::TRAFFIC_TAG;
use protocol::{DescribeLogDirsRequest, UnknownTags};

/// The first version with tagged fields.
const VERSION_MIN: i16 = 2;

/// None if the broker does not count its traffic, or does not permit the request.
pub(crate) fn traffic(client: &mut Client) -> Result<Option<Traffic>> {
    if !client.version::<DescribeLogDirsRequest>().is_ok_and(|it| it >= VERSION_MIN) {
        return Ok(None);
    }
    let unknown_tags = UnknownTags(vec![(TRAFFIC_TAG, Bytes::new())]);
    let response =
        client.call(&DescribeLogDirsRequest { topics: Some(Vec::new()), unknown_tags })?;
    let now_ms = client::now_ms();
    let field = response.unknown_tags.get(TRAFFIC_TAG);
    Ok(field.and_then(|field| Traffic::decode(field, now_ms)))
}
