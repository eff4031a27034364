//! The length prefixes and headers of requests and responses.

use std::any::Any;
use std::cell::Cell;

use base::wire::{DecodeError, EncodeError, Encoded, Message, Reader, Str, Writer};
use bytes::Bytes;

use crate::{ApiKey, Request, RequestHeader, ResponseHeader};

/// Array elements and tagged fields that any client request may have, all levels together. An
/// element can be one byte on the wire and hundreds in memory, so the length bounds too little.
const CLIENT_ELEMENTS_MAX: usize = 200_000;
/// A longer request may have an element for each this many bytes, the size of a partition's index.
const BYTES_PER_ELEMENT: usize = 4;
/// The limit for a request of any length. One of another node always has it.
const ELEMENTS_MAX: usize = 1_000_000;
/// The version of the request header that ends with tagged fields.
const TAGGED_HEADER_VERSION: i16 = 2;

/// A request with a decoded header and an undecoded body.
#[derive(Clone, Debug)]
pub struct RequestFrame {
    /// The number of the API, known or not.
    pub api_code: i16,
    /// The API, if 4.4.0 has it.
    pub api_key: Option<ApiKey>,
    /// The version of the API.
    pub version: i16,
    /// The id that the response echoes.
    pub correlation_id: i32,
    /// The `client.id`.
    pub client_id: Option<Str>,
    body: Reader,
    decoded: Cell<usize>,
    prepared: Prepared,
}

/// The result of [`RequestFrame::prepare`]. A clone of the frame decodes its body again.
#[derive(Default, derive_more::Debug)]
#[debug("..")]
struct Prepared(Cell<Option<Box<dyn Any + Send>>>);

impl Clone for Prepared {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl RequestFrame {
    /// Decodes the header of a frame without its length prefix.
    ///
    /// For an unknown API or version, decoding stops after the correlation id and the body is
    /// empty. ApiVersions is the exception, because its header is known in every version.
    ///
    /// # Errors
    /// If the header is malformed.
    pub fn decode(frame: Bytes) -> Result<Self, DecodeError> {
        Self::decode_from(frame, None)
    }

    /// [`Self::decode`], which is faster if the client id is that of the connection's last request.
    ///
    /// # Errors
    /// As [`Self::decode`].
    #[inline]
    pub fn decode_from(frame: Bytes, last_id: Option<&Str>) -> Result<Self, DecodeError> {
        let (decoded, prepared) = Default::default();
        let mut body = Reader::new(frame);
        let (api_code, version) = (body.i16()?, body.i16()?);
        let api_key = ApiKey::from_code(api_code);
        let known = api_key.filter(|key| key.supports(version) || *key == ApiKey::ApiVersions);
        let Some(key) = known else {
            let (correlation_id, client_id) = (body.i32()?, None);
            let body = Reader::new(Bytes::new());
            return Ok(Self {
                api_code,
                api_key,
                version,
                correlation_id,
                client_id,
                body,
                decoded,
                prepared,
            });
        };
        let correlation_id = body.i32()?;
        let client_id = match last_id {
            Some(id) if body.skip_string(id) => Some(id.clone()),
            _ => body.nullable_string(false, "ClientId")?,
        };
        let header_version = key.request_header_version(version);
        if header_version >= TAGGED_HEADER_VERSION && !body.skip_zero() {
            body.rewind();
            RequestHeader::decode(&mut body, header_version)?;
        }
        let elements = body.remaining() / BYTES_PER_ELEMENT;
        body.limit_elements(elements.clamp(CLIENT_ELEMENTS_MAX, ELEMENTS_MAX));
        Ok(Self { api_code, api_key, version, correlation_id, client_id, body, decoded, prepared })
    }

    /// Wraps an internal request as if a client had sent it.
    ///
    /// # Errors
    /// If the version cannot carry the request.
    pub fn of<R: Request>(
        correlation_id: i32,
        client_id: Option<Str>,
        version: i16,
        request: &R,
    ) -> Result<Self, EncodeError> {
        let mut body = Writer::with_capacity(0);
        request.encode(&mut body, version);
        let body = Reader::new(body.into_bytes()?);
        let (decoded, prepared) = Default::default();
        let (api_code, api_key) = (R::API_KEY.code(), Some(R::API_KEY));
        Ok(Self { api_code, api_key, version, correlation_id, client_id, body, decoded, prepared })
    }

    /// Whether the API exists and has the version.
    #[inline]
    pub fn is_supported(&self) -> bool {
        self.api_key.is_some_and(|key| key.supports(self.version))
    }

    /// Re-encodes the frame without its length prefix, for an Envelope.
    ///
    /// # Panics
    /// If its API or version is unknown.
    pub fn to_bytes(&self) -> Bytes {
        let key = self.api_key.filter(|_| self.is_supported()).expect("a supported version");
        let header = RequestHeader {
            request_api_key: self.api_code,
            request_api_version: self.version,
            correlation_id: self.correlation_id,
            client_id: self.client_id.clone(),
            ..RequestHeader::default()
        };
        let mut writer = Writer::with_capacity(self.body.remaining());
        header.encode(&mut writer, key.request_header_version(self.version));
        let header = writer.into_bytes().expect("a decoded header can be encoded");
        [header, self.body.clone().rest()].concat().into()
    }

    /// Reads the body. Bytes that follow it are ignored, as Kafka does.
    ///
    /// # Errors
    /// If the body is malformed.
    ///
    /// # Panics
    /// If the frame is of another API.
    pub fn body<R: Request>(&self) -> Result<R, DecodeError> {
        assert_eq!(self.api_key, Some(R::API_KEY), "the request type must match the API key");
        if let Some(prepared) = self.prepared.0.take() {
            return *prepared.downcast().expect("an API has one request type");
        }
        let mut body = self.body.clone();
        let request = R::decode(&mut body, self.version);
        self.decoded.set(self.body.elements_left() - body.elements_left());
        request
    }

    /// Decodes the body for the next call of [`Self::body`], which may be on another thread.
    /// Returns false instead if it has over `elements_max` elements.
    pub fn prepare<R: Request>(&self, elements_max: usize) -> bool {
        let Some(result) = self.decode_within(elements_max, Self::body::<R>) else { return false };
        self.prepared.0.set(Some(Box::new(result)));
        true
    }

    /// Calls `decode`, but stops it and returns `None` once it exceeds `elements_max` elements.
    #[inline]
    pub fn decode_within<T>(
        &self,
        elements_max: usize,
        decode: impl FnOnce(&Self) -> Result<T, DecodeError>,
    ) -> Option<Result<T, DecodeError>> {
        let limited = (self.elements_bound() > elements_max).then(|| {
            let mut limited = self.clone();
            limited.body.limit_elements(elements_max);
            limited
        });
        let result = decode(limited.as_ref().unwrap_or(self));
        let Some(limited) = limited else { return Some(result) };
        self.decoded.set(limited.decoded.get());
        (!matches!(result, Err(DecodeError::TooManyElements))).then_some(result)
    }

    /// The most array elements and tagged fields that the body can have.
    #[inline]
    pub fn elements_bound(&self) -> usize {
        self.body.remaining().min(self.body.elements_left())
    }

    /// Reads the body with another decoder, which returns its count of elements if it succeeds.
    #[inline]
    pub fn read_body(&self, read: impl FnOnce(&Reader) -> Option<usize>) -> bool {
        read(&self.body).inspect(|elements| self.decoded.set(*elements)).is_some()
    }

    /// A copy that does not pin the receive buffer.
    #[must_use]
    pub fn detached(&self) -> Self {
        let mut body = Reader::new(Bytes::copy_from_slice(&self.body.clone().rest()));
        body.limit_elements(self.body.elements_left());
        let client_id = self.client_id.as_deref().map(Str::from);
        Self {
            body,
            client_id,
            decoded: self.decoded.clone(),
            prepared: Prepared::default(),
            ..*self
        }
    }

    /// How many array elements and tagged fields [`RequestFrame::body`] has read.
    pub fn decoded_elements(&self) -> usize {
        self.decoded.get()
    }

    /// Applies the element limit of requests between nodes.
    pub fn trust_as_node(&mut self) {
        self.body.limit_elements(ELEMENTS_MAX);
    }
}

/// Reads the header with which a response starts, and returns its correlation id.
///
/// # Errors
/// If the header is malformed.
#[inline]
pub fn read_response_header(
    frame: &mut Reader,
    api_key: ApiKey,
    version: i16,
) -> Result<i32, DecodeError> {
    let (correlation_id, header_version) = (frame.i32()?, api_key.response_header_version(version));
    if header_version > 0 && !frame.skip_zero() {
        frame.rewind();
        ResponseHeader::decode(frame, header_version)?;
    }
    Ok(correlation_id)
}

/// Encodes a length-prefixed response.
///
/// # Errors
/// If the version cannot represent the response, which is a bug in the handler.
pub fn encode_response<R: Request>(
    correlation_id: i32,
    version: i16,
    response: &R::Response,
) -> Result<Encoded, EncodeError> {
    Writer::frame(&|writer| {
        write_response_header(writer, R::API_KEY, correlation_id, version);
        response.encode(writer, version);
    })
}

/// Writes the header with which a response starts.
pub fn write_response_header(
    writer: &mut Writer,
    api_key: ApiKey,
    correlation_id: i32,
    version: i16,
) {
    let header = ResponseHeader { correlation_id, ..ResponseHeader::default() };
    header.encode(writer, api_key.response_header_version(version));
}

/// Encodes a length-prefixed request.
///
/// # Errors
/// If the version cannot carry the request.
pub fn encode_request<R: Request>(
    correlation_id: i32,
    client_id: Option<Str>,
    version: i16,
    request: &R,
) -> Result<Encoded, EncodeError> {
    let body = |writer: &mut Writer| request.encode(writer, version);
    request_frame(R::API_KEY, correlation_id, client_id, version, &body)
}

fn request_frame(
    api_key: ApiKey,
    correlation_id: i32,
    client_id: Option<Str>,
    version: i16,
    body: &dyn Fn(&mut Writer),
) -> Result<Encoded, EncodeError> {
    let header = RequestHeader {
        request_api_key: api_key.code(),
        request_api_version: version,
        correlation_id,
        client_id,
        ..RequestHeader::default()
    };
    Writer::frame(&|writer| {
        header.encode(writer, api_key.request_header_version(version));
        body(writer);
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch_response::{FetchableTopicResponse, PartitionData};
    use crate::{
        ApiVersionsRequest, FetchRequest, FetchResponse, Part, Records, fetch_request, static_str,
    };

    fn without_length(frame: Bytes) -> Bytes {
        let (length, frame) = (frame.slice(..4), frame.slice(4..));
        assert_eq!(length.as_ref(), (frame.len() as u32).to_be_bytes());
        frame
    }

    #[test]
    fn elements_are_limited_over_all_arrays_of_a_request() {
        let frame = |name_bytes: usize, partitions: usize| {
            let topic = "t".repeat(name_bytes).into();
            let partitions = vec![0; partitions];
            let topic = fetch_request::ForgottenTopic { topic, partitions, ..Default::default() };
            let forgotten_topics_data = vec![topic; 2];
            let request = FetchRequest { forgotten_topics_data, ..Default::default() };
            let frame = encode_request(7, None, 12, &request).unwrap().into_bytes();
            RequestFrame::decode(without_length(frame)).expect("a header")
        };
        // Each topic counts once, and its name four times.
        let at_limit = frame(249, ELEMENTS_MAX / 2 - 5);
        assert!(at_limit.body::<FetchRequest>().is_ok());
        assert_eq!(at_limit.decoded_elements(), ELEMENTS_MAX);
        let over = frame(249, ELEMENTS_MAX / 2 - 4);
        assert_eq!(over.body::<FetchRequest>().err(), Some(DecodeError::TooManyElements));
        let mut long_name = frame(30_000, 100);
        assert_eq!(long_name.body::<FetchRequest>().err(), Some(DecodeError::TooManyElements));
        long_name.trust_as_node();
        assert!(long_name.body::<FetchRequest>().is_ok());
    }

    #[test]
    fn a_request_round_trips_in_every_version() {
        for version in FetchRequest::VERSIONS {
            let request = FetchRequest {
                max_wait_ms: 500,
                topics: vec![fetch_request::FetchTopic {
                    partitions: vec![fetch_request::FetchPartition::default(); 3],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let client = Some(static_str("client"));
            let frame = encode_request(7, client.clone(), version, &request).unwrap();
            let frame = without_length(frame.into_bytes());
            let own = RequestFrame::of(7, client.clone(), version, &request).unwrap();
            assert_eq!(own.to_bytes(), frame);
            for frame in [RequestFrame::decode(frame).unwrap(), own] {
                assert_eq!(frame.api_key, Some(ApiKey::Fetch));
                assert_eq!((frame.correlation_id, frame.client_id.clone()), (7, client.clone()));
                assert!(frame.is_supported());
                assert_eq!(frame.body().as_ref(), Ok(&request));
            }
        }
    }

    #[test]
    fn unknown_apis_and_versions_keep_their_correlation_id() {
        let decode = |bytes: &'static [u8]| RequestFrame::decode(Bytes::from_static(bytes));
        let unknown_api = decode(&[0x7f, 0, 0, 9, 0, 0, 0, 5]).expect("a header");
        assert_eq!((unknown_api.api_key, unknown_api.correlation_id), (None, 5));
        assert!(!unknown_api.is_supported());
        let old_fetch = decode(&[0, 1, 0, 0, 0, 0, 0, 6, 0, 1, b'c']).expect("a header");
        assert_eq!((old_fetch.correlation_id, old_fetch.is_supported()), (6, false));
        let new_versions = decode(&[0, 18, 0, 99, 0, 0, 0, 7, 0, 1, b'c', 0]).expect("a header");
        assert_eq!(new_versions.client_id.as_deref(), Some("c"));
        assert!(!new_versions.is_supported());
        assert!(new_versions.body::<ApiVersionsRequest>().is_err());
        assert!(decode(&[0, 18, 0]).is_err());
    }

    #[test]
    fn a_response_leaves_gaps_for_files() {
        let partition = PartitionData {
            records: Some(Records::External { length: 1_000_000, slot: 2 }),
            ..Default::default()
        };
        let response = FetchResponse {
            responses: vec![FetchableTopicResponse {
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let encoded = encode_response::<FetchRequest>(9, 17, &response).unwrap();
        let [Part::Bytes(head), gap, Part::Bytes(tail)] = encoded.parts.as_slice() else {
            panic!("{encoded:?}");
        };
        assert_eq!(gap, &Part::Gap { length: 1_000_000, slot: 2 });
        assert_eq!(encoded.length, head.len() + 1_000_000 + tail.len());
        assert_eq!(head[..4], (encoded.length as u32 - 4).to_be_bytes());
        assert_eq!(head[4..8], [0, 0, 0, 9]);
        assert_eq!(tail.as_ref(), [0, 0, 0]);
    }

    #[test]
    fn a_header_is_read_alike_whatever_the_last_client_id() {
        for (id, tags) in [(Some("ab"), vec![]), (Some(""), vec![(3, "x".into())]), (None, vec![])]
        {
            let header = RequestHeader {
                request_api_key: ApiKey::Fetch.code(),
                request_api_version: 18,
                client_id: id.map(Str::from),
                unknown_tags: crate::UnknownTags(tags),
                ..Default::default()
            };
            let bytes = Bytes::from([&header.to_bytes(2).unwrap()[..], b"body"].concat());
            for last in [None, Some(""), Some("a"), Some("ab"), Some("ax"), Some("ab\0")] {
                let frame = RequestFrame::decode_from(bytes.clone(), last.map(Str::from).as_ref());
                let mut frame = frame.unwrap().detached();
                assert_eq!(
                    (frame.client_id.as_deref(), &frame.body.rest()[..]),
                    (id, &b"body"[..])
                );
            }
        }
    }
}
