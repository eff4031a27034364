//! DescribeConfigs, by the configuration of this node. Tools request all topics at once, so the
//! response is built and encoded in slices.

use std::vec::IntoIter;

use api::Part;
use base::Duration;
use bytes::Bytes;
use controller::{DescribedSoFar, OwnConfig, PerResource};
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::{
    ApiKey, DecodeError, DescribeConfigsRequest, DescribeConfigsResponse, EncodeError,
    Message as _, RequestFrame, ResponseHeader, Writer,
};

use super::Api;
use crate::handlers::exchange::{Continuation, Exchange};

/// Resources that are described in one turn. A topic takes tens of microseconds.
const RESOURCES_PER_SLICE: usize = 64;
/// Any pause ends the turn.
const SLICE_PAUSE: Duration = Duration::from_micros(1);
/// The memory of a topic's encoded result, in request elements.
const ELEMENTS_PER_TOPIC: usize = 10;
const FLEXIBLE_FIRST_VERSION: i16 = 4;

pub(super) const API: Api = Api { descriptor: network::apis::DESCRIBE_CONFIGS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let mut request: DescribeConfigsRequest = frame.body()?;
    let resources = std::mem::take(&mut request.resources);
    // Other requests are admitted while the response grows.
    let topics = exchange.cx.image.map_or(0, |image| image.topics().len());
    exchange.count_partitions(resources.len().min(topics) * ELEMENTS_PER_TOPIC);
    let (count, remaining) = (resources.len(), resources.into_iter());
    let (so_far, encoded) = Default::default();
    Box::new(Description { slice: request, count, remaining, so_far, encoded }).advance(exchange);
    Ok(())
}

#[derive(Debug)]
struct Description {
    /// The request with the resources of the current slice.
    slice: DescribeConfigsRequest,
    /// The resources of the whole request.
    count: usize,
    remaining: IntoIter<DescribeConfigsResource>,
    so_far: DescribedSoFar,
    /// The results of each finished slice.
    encoded: Vec<Bytes>,
}

impl Continuation for Description {
    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.advance(exchange);
    }
}

impl Description {
    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        let response = self.describe_slice(exchange);
        if self.count <= RESOURCES_PER_SLICE {
            return exchange.respond::<DescribeConfigsRequest>(&response);
        }
        exchange.count_errors::<DescribeConfigsRequest>(&response);
        let version = exchange.request().version;
        match encode_results(&response, version) {
            Ok(results) => self.encoded.push(results),
            Err(error) => return exchange.close(Some(&error.to_string())),
        }
        if self.remaining.len() > 0 {
            exchange.set_timer(exchange.cx.now.mono + SLICE_PAUSE);
            return exchange.wait(self);
        }
        match self.into_frame(exchange.request().correlation_id, version) {
            Some(parts) => exchange.respond_in_parts(parts),
            None => exchange.close(Some("the DescribeConfigs response exceeds the frame size")),
        }
    }

    fn describe_slice(&mut self, exchange: &Exchange<'_>) -> DescribeConfigsResponse {
        let view = exchange.cx.view.expect("there is an image before there are connections");
        let own = OwnConfig {
            node: exchange.cx.setup.node,
            layers: exchange.node.config,
            log_levels: &view.log_levels,
        };
        self.slice.resources = self.remaining.by_ref().take(RESOURCES_PER_SLICE).collect();
        let denied = self.slice.take_denied(exchange.access(), &view.image);
        let mut response =
            controller::describe_configs(&own, &view.image, &self.slice, &mut self.so_far);
        DescribeConfigsRequest::complete(&mut response, denied, exchange.access());
        response
    }

    fn into_frame(self, correlation_id: i32, version: i16) -> Option<Vec<Part>> {
        let mut start = Writer::with_capacity(16);
        let header = ResponseHeader { correlation_id, ..Default::default() };
        header.encode(&mut start, ApiKey::DescribeConfigs.response_header_version(version));
        put_prefix(&mut start, self.count, version);
        let start = start.into_bytes().ok()?;
        let bytes: usize = self.encoded.iter().map(Bytes::len).sum();
        let length = i32::try_from(start.len() + bytes + suffix(version).len()).ok()?;
        let first = Bytes::from([&length.to_be_bytes()[..], &start].concat());
        let parts = [first].into_iter().chain(self.encoded).chain([suffix(version)]);
        Some(parts.filter(|part| !part.is_empty()).map(Part::Bytes).collect())
    }
}

/// The elements of the response's array, without what surrounds them.
fn encode_results(response: &DescribeConfigsResponse, version: i16) -> Result<Bytes, EncodeError> {
    let (body, mut prefix) = (response.to_bytes(version)?, Writer::counting());
    put_prefix(&mut prefix, response.results.len(), version);
    Ok(body.slice(prefix.len()..body.len() - suffix(version).len()))
}

/// The throttle time and the length of the array.
fn put_prefix(writer: &mut Writer, results: usize, version: i16) {
    writer.i32(0);
    writer.array(results, version >= FLEXIBLE_FIRST_VERSION, "Results");
}

/// An empty list of tagged fields, if the version has one.
fn suffix(version: i16) -> Bytes {
    Bytes::from_static(if version >= FLEXIBLE_FIRST_VERSION { &[0] } else { &[] })
}
