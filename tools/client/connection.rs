//! A blocking connection to one node: version negotiation, authentication, requests and frames.

use std::io::{Read, Write};
use std::marker::PhantomData;
use std::net::TcpStream;
use std::ops::RangeInclusive;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, Encoded, ErrorCode, Request, SOFTWARE_NAME,
    Str, encode_request, static_str,
};
use sasl::{ClientLogin, LoginStep};

use crate::error::{Error, ErrorKind, Result, succeeded};
use crate::frame::{check_correlation, read_body, read_header, read_response, response_length};
use crate::transport::{ClientSettings, Stream, host};

/// Earlier versions omit features whose lowest level is 0.
const API_VERSIONS_VERSION: i16 = 4;
const LOGIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A connection to one node. Each read and write is bounded by the request timeout.
#[derive(Debug)]
pub struct Client {
    stream: Stream,
    client_id: Str,
    /// By API key. Empty until the versions are negotiated.
    versions: Vec<(i16, RangeInclusive<i16>)>,
    correlation_id: i32,
    is_strict: bool,
}

/// A request of type `R` whose response [`Client::receive`] has yet to read.
#[derive(Debug)]
pub struct InFlight<R> {
    correlation_id: i32,
    version: i16,
    request: PhantomData<fn() -> R>,
}

impl<R> InFlight<R> {
    /// The id that the response repeats.
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }
}

impl Client {
    /// Connects to `HOST:PORT`, negotiates versions and authenticates.
    pub fn open(address: &str, settings: &ClientSettings) -> Result<Self> {
        let mut client = Self::open_transport(address, settings)?;
        client.negotiate().map_err(|error| {
            let hint = match error.kind() {
                ErrorKind::Timeout => "is the broker hung, and does security.protocol match it?",
                _ => "is this a Kafka listener, and does security.protocol match it?",
            };
            error.hint(hint)
        })?;
        if let Some(mechanism) = settings.sasl() {
            let login = ClientLogin::new(mechanism, host(address), client.client_id.clone());
            let result = client.authenticate(login, Instant::now() + settings.timeout());
            result.map_err(|error| error.context("SASL authentication failed"))?;
        }
        Ok(client)
    }

    /// Connects and completes the TLS handshake, but sends no request: it does not authenticate,
    /// and the first [`Client::call`] negotiates the versions.
    pub fn open_transport(address: &str, settings: &ClientSettings) -> Result<Self> {
        Ok(Self {
            stream: settings.connect(address)?,
            client_id: settings.client_id().unwrap_or(SOFTWARE_NAME).into(),
            versions: Vec::new(),
            correlation_id: 0,
            is_strict: settings.is_strict,
        })
    }

    /// Sends a request in the newest common version, and waits for its response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        self.call_up_to(i16::MAX, request)
    }

    /// Like [`Client::call`], for a request that versions after `version_max` cannot express.
    pub fn call_up_to<R: Request>(&mut self, version_max: i16, request: &R) -> Result<R::Response> {
        if self.versions.is_empty() {
            self.negotiate()?;
        }
        let versions = *R::VERSIONS.start()..=version_max.min(*R::VERSIONS.end());
        self.call_at(self.common_version(R::API_KEY, versions)?, request)
    }

    /// Sends a request in exactly this version, and waits for its response.
    pub fn call_at<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        let in_flight = self.send(version, request)?;
        self.receive(in_flight)
    }

    /// Sends a request without waiting. Responses must be received in the order of their requests.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<InFlight<R>> {
        let (in_flight, frame) = self.encode(version, request)?;
        self.send_bytes(&frame).map_err(|error| error.context(R::API_KEY))?;
        Ok(in_flight)
    }

    /// Waits for the response to the oldest request in flight.
    pub fn receive<R: Request>(&mut self, request: InFlight<R>) -> Result<R::Response> {
        let frame = self.read_response_frame(R::API_KEY, request.correlation_id)?;
        let (_, mut body) = read_header(R::API_KEY, request.version, frame)?;
        let response = read_body::<R>(&mut body, request.version)?;
        if self.is_strict && body.remaining() > 0 {
            let cause = format!("{} trailing bytes", body.remaining());
            return Err(Error::decode(cause).context(R::API_KEY));
        }
        Ok(response)
    }

    /// Encodes a request with the next correlation id, for a caller that writes the frame itself.
    pub fn encode<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<(InFlight<R>, Bytes)> {
        self.encode_parts(version, request).map(|(sent, frame)| (sent, frame.into_bytes()))
    }

    /// Like [`Self::encode`], without copying large records into the frame.
    pub fn encode_parts<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<(InFlight<R>, Encoded)> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let correlation_id = self.correlation_id;
        let frame = encode_request(correlation_id, Some(self.client_id.clone()), version, request);
        let in_flight = InFlight { correlation_id, version, request: PhantomData };
        Ok((in_flight, frame.map_err(|error| Error::new(ErrorKind::Encode, error.to_string()))?))
    }

    /// Writes bytes unchanged: whole frames with their length prefixes, or a part of one.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes)?;
        Ok(self.stream.flush()?)
    }

    /// Reads the next frame and returns it without its length prefix.
    pub fn read_frame(&mut self) -> Result<Bytes> {
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix)?;
        Ok(self.stream.read_bytes(response_length(prefix)?)?.into())
    }

    /// The node's APIs and features. A Corelane node lists the feature [`SOFTWARE_NAME`]. Kafka
    /// before 3.9 lists no features.
    pub fn api_versions(&mut self) -> Result<ApiVersionsResponse> {
        let request = ApiVersionsRequest {
            client_software_name: static_str(SOFTWARE_NAME),
            client_software_version: static_str("1"),
            ..Default::default()
        };
        let sent = self.send(API_VERSIONS_VERSION, &request)?;
        let frame = self.read_response_frame(ApiKey::ApiVersions, sent.correlation_id)?;
        // An older broker rejects the version in a version 0 response (KIP-511).
        let response = if frame.get(4..6) == Some(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes()) {
            self.call_at(0, &ApiVersionsRequest::default())?
        } else {
            read_response::<ApiVersionsRequest>(frame, API_VERSIONS_VERSION)?.1
        };
        succeeded("ApiVersions", response.error_code)?;
        Ok(response)
    }

    /// The newest negotiated version of an API.
    pub fn version<R: Request>(&self) -> Result<i16> {
        self.common_version(R::API_KEY, R::VERSIONS)
    }

    /// The socket, to set its options or to poll it.
    pub fn socket(&self) -> &TcpStream {
        self.stream.socket()
    }

    /// The decrypted stream, for a caller that reads and writes without blocking.
    pub fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }

    fn negotiate(&mut self) -> Result<()> {
        let response = self.api_versions()?;
        let apis = response.api_keys.iter();
        self.versions = apis.map(|api| (api.api_key, api.min_version..=api.max_version)).collect();
        Ok(())
    }

    fn authenticate(&mut self, mut login: ClientLogin, deadline: Instant) -> Result<()> {
        let mut step = login.poll();
        loop {
            step = match step.map_err(Error::login)? {
                LoginStep::Done { .. } => return Ok(()),
                _ if Instant::now() > deadline => {
                    return Err(Error::new(ErrorKind::Timeout, "timed out"));
                }
                LoginStep::Send(frame) => {
                    self.send_bytes(&frame)?;
                    login.on_response(self.read_frame()?)
                }
                LoginStep::Pending => {
                    thread::sleep(LOGIN_POLL_INTERVAL);
                    login.poll()
                }
            };
        }
    }

    fn common_version(&self, api: ApiKey, own: RangeInclusive<i16>) -> Result<i16> {
        let found = self.versions.iter().find(|(code, _)| *code == api.code());
        let common = found.and_then(|(_, range)| own.rev().find(|it| range.contains(it)));
        common.ok_or_else(|| {
            Error::new(ErrorKind::UnsupportedApi, format!("no common version of {api}"))
        })
    }

    fn read_response_frame(&mut self, api: ApiKey, correlation_id: i32) -> Result<Bytes> {
        let frame = self.read_frame().map_err(|error| error.context(api))?;
        check_correlation(&frame, correlation_id)?;
        Ok(frame)
    }
}
