//! One TLS connection, on buffers that belong to the caller.

use std::sync::Arc;

use bytes::BytesMut;
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{CertificateError, Error, InvalidMessage};

use crate::certificate;
use crate::mapping::MappingRules;

/// Twice rustls's limit for a handshake message. Only tiny fragments can reach it.
const INCOMPLETE_BYTES_MAX: usize = 128 << 10;
/// Handshake messages and alerts that the peer has not read.
const OUTPUT_BYTES_MAX: usize = 128 << 10;
/// The sending key is updated after this many bytes. From 128 GiB on, Java requests an update for
/// each record in flight, and rustls closes the connection after 32 such requests.
pub(crate) const KEY_BYTES_MAX: u64 = 120 << 30;

/// The state of one side. After an error, only [`Session::take_output`] may be called.
#[derive(derive_more::Debug)]
#[debug("Session")]
pub struct Session {
    connection: Connection,
    rules: Option<Arc<MappingRules>>,
    incomplete: Vec<u8>,
    output: Vec<u8>,
    /// What was encrypted since this side last began a key update.
    pub(crate) key_bytes: u64,
    is_peer_closed: bool,
}

enum Connection {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// rustls has no common type for the two sides.
macro_rules! either {
    ($connection:expr, $it:ident => $body:expr) => {
        match $connection {
            Connection::Server($it) => $body,
            Connection::Client($it) => $body,
        }
    };
}

enum Progress {
    More,
    Blocked,
    PeerClosed,
}

impl Session {
    pub(crate) fn server(
        side: UnbufferedServerConnection,
        rules: Option<Arc<MappingRules>>,
    ) -> Self {
        Self { rules, ..Self::new(Connection::Server(side)) }
    }

    pub(crate) fn client(side: UnbufferedClientConnection) -> Self {
        Self::new(Connection::Client(side))
    }

    fn new(connection: Connection) -> Self {
        let (incomplete, output) = Default::default();
        Self { connection, rules: None, incomplete, output, key_bytes: 0, is_peer_closed: false }
    }

    /// The start of a record or handshake message whose end has not arrived.
    pub fn incomplete(&self) -> &[u8] {
        &self.incomplete
    }

    /// Processes `wire`, which is [`Session::incomplete`] followed by new bytes, and appends the
    /// application data to `plain`. A client's first call has no input.
    ///
    /// # Errors
    /// The cause, safe to log. The output then has the alert for the peer.
    #[expect(clippy::indexing_slicing, reason = "rustls consumes at most its input")]
    pub fn receive(&mut self, mut wire: &mut [u8], plain: &mut BytesMut) -> Result<(), String> {
        loop {
            let (consumed, progress) = self.step(wire, plain);
            wire = &mut wire[consumed..];
            match progress {
                Ok(Progress::More) => {}
                Ok(Progress::Blocked) => break,
                Ok(Progress::PeerClosed) => self.is_peer_closed = true,
                Err(error) => {
                    while either!(&self.connection, it => it.wants_write())
                        && self.step(wire, plain).1.is_ok()
                    {}
                    return Err(self.classify(error));
                }
            }
        }
        if wire.len() > INCOMPLETE_BYTES_MAX || self.output.len() > OUTPUT_BYTES_MAX {
            return Err("too much handshake data".to_owned());
        }
        self.incomplete = wire.to_vec();
        Ok(())
    }

    /// Whether [`Session::take_output`] has anything.
    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Handshake messages and alerts. They must be sent before anything that is encrypted later.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Writes `plain` to `wire` as records and returns their length.
    ///
    /// # Errors
    /// If `wire` is too short, or the session can carry no more data.
    pub fn encrypt(&mut self, plain: &[u8], wire: &mut [u8]) -> Result<usize, String> {
        let Self { connection, incomplete, .. } = self;
        either!(connection, it => match it.process_tls_records(incomplete).state {
            Ok(ConnectionState::WriteTraffic(mut traffic)) => {
                traffic.encrypt(plain, wire).map_err(|it| it.to_string())
            }
            other => Err(format!("the TLS session cannot send: {other:?}")),
        })
        .inspect(|length| self.key_bytes += *length as u64)
    }

    /// Writes the `close_notify` alert to `wire` and returns its length.
    pub fn close(&mut self, wire: &mut [u8]) -> Option<usize> {
        let Self { connection, incomplete, .. } = self;
        either!(connection, it => match it.process_tls_records(incomplete).state {
            Ok(ConnectionState::WriteTraffic(mut traffic)) => traffic.queue_close_notify(wire).ok(),
            _ => None,
        })
    }

    /// Whether the handshake is incomplete.
    pub fn is_handshaking(&self) -> bool {
        either!(&self.connection, it => it.is_handshaking())
    }

    /// Whether the peer has sent `close_notify`.
    pub fn is_peer_closed(&self) -> bool {
        self.is_peer_closed
    }

    /// The user name of the client, if its certificate identifies it.
    ///
    /// # Errors
    /// If no mapping rule matches.
    pub fn principal(&self) -> Result<Option<Arc<str>>, String> {
        let chain = either!(&self.connection, it => it.peer_certificates());
        let (Some(rules), Some([leaf, ..])) = (&self.rules, chain) else { return Ok(None) };
        let user = certificate::subject(leaf).and_then(|subject| rules.principal(&subject));
        Ok(Some(user?.into()))
    }

    fn step(&mut self, wire: &mut [u8], plain: &mut BytesMut) -> (usize, Result<Progress, Error>) {
        either!(&mut self.connection, it => {
            let UnbufferedStatus { mut discard, state } = it.process_tls_records(wire);
            let progress = state.and_then(|state| match state {
                ConnectionState::WriteTraffic(traffic) if self.key_bytes >= KEY_BYTES_MAX => {
                    self.key_bytes = 0;
                    // This fails in TLS 1.2, which has no key updates.
                    let result = traffic.refresh_traffic_keys();
                    Ok(if result.is_ok() { Progress::More } else { Progress::Blocked })
                }
                other => handle(other, &mut discard, plain, &mut self.output),
            });
            (discard, progress)
        })
    }

    fn classify(&self, error: Error) -> String {
        match error {
            Error::InvalidCertificate(CertificateError::Other(cause)) => cause.to_string(),
            Error::InvalidMessage(InvalidMessage::InvalidContentType) if self.is_handshaking() => {
                "the peer sent plaintext; check its security.protocol".to_owned()
            }
            Error::NoCertificatesPresented => "the peer sent no certificate".to_owned(),
            Error::AlertReceived(alert) => format!("the peer rejected the connection: {alert:?}"),
            _ => error.to_string(),
        }
    }
}

#[expect(clippy::indexing_slicing, reason = "`output` only grows")]
fn handle<Side>(
    state: ConnectionState<'_, '_, Side>,
    consumed: &mut usize,
    plain: &mut BytesMut,
    output: &mut Vec<u8>,
) -> Result<Progress, Error> {
    match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record().transpose()? {
                *consumed += record.discard;
                plain.extend_from_slice(record.payload);
            }
        }
        ConnectionState::EncodeTlsData(mut data) => {
            let start = output.len();
            while let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut output[start..]) {
                output.resize(start + size.required_size, 0);
            }
        }
        ConnectionState::TransmitTlsData(data) => data.done(),
        ConnectionState::PeerClosed => return Ok(Progress::PeerClosed),
        _ => return Ok(Progress::Blocked),
    }
    Ok(Progress::More)
}
