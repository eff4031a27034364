//! One TLS handshake. Its steps run on a worker thread and never block on the socket.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tls::Context;
use uring::Socket;

use crate::scratch::Scratch;
use crate::tls_stream::{RECORD_BYTES, TlsStream, tls_error};

#[derive(Debug)]
pub(crate) struct Handshake {
    /// The host name to verify in the server's certificate; `None` on the server side.
    host: Option<Arc<str>>,
    stream: Option<Box<TlsStream>>,
    has_received: bool,
}

pub(crate) enum Step {
    /// Continue when the socket is readable, or at once if `has_more`. If the step `has_sent`
    /// something, the peer's time to respond begins.
    Read { handshake: Box<Handshake>, has_more: bool, has_sent: bool },
    /// Continue when the socket is writable.
    Write(Box<Handshake>),
    /// `early` is application data that came with the peer's last message.
    Done { stream: Box<TlsStream>, principal: Option<Arc<str>>, early: Bytes },
    /// A client disconnected without an alert, as health checks and bootstrapping clients do.
    Abandoned,
}

impl Handshake {
    pub(crate) fn new(host: Option<Arc<str>>) -> Self {
        Self { host, stream: None, has_received: false }
    }

    /// Whether this is an inbound handshake that has not processed any data yet.
    pub(crate) fn is_new_inbound(&self) -> bool {
        self.host.is_none() && !self.has_received
    }

    /// Reads once and responds.
    pub(crate) fn step(
        mut self: Box<Self>,
        socket: &Socket,
        context: Option<&Context>,
        scratch: &mut Scratch,
    ) -> io::Result<Step> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.start(context)?,
        };
        let has_more = match stream.receive(socket, RECORD_BYTES, None, scratch) {
            Ok(read) if !stream.session().is_handshaking() => {
                let principal = stream.session().principal().map_err(tls_error)?;
                return Ok(Step::Done { stream, principal, early: read.bytes });
            }
            Ok(read) if read.is_last && self.host.is_none() => return Ok(Step::Abandoned),
            Ok(read) if read.is_last => {
                return Err(tls_error("the peer disconnected; check its log and its protocol"));
            }
            Ok(read) => {
                self.has_received = true;
                read.is_full
            }
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock => false,
                io::ErrorKind::ConnectionReset if self.host.is_none() => {
                    return Ok(Step::Abandoned);
                }
                _ => return Err(error),
            },
        };
        let has_sent = !stream.is_drained();
        let is_flushed = stream.flush(socket)?;
        self.stream = Some(stream);
        Ok(if is_flushed {
            Step::Read { handshake: self, has_more, has_sent }
        } else {
            Step::Write(self)
        })
    }

    fn start(&self, context: Option<&Context>) -> io::Result<Box<TlsStream>> {
        let context =
            context.ok_or_else(|| tls_error("the listener's TLS settings are not loaded"))?;
        let mut session = match &self.host {
            Some(host) => context.connect(host).map_err(tls_error)?,
            None => context.accept().map_err(tls_error)?,
        };
        session.receive(&mut [], &mut BytesMut::new()).map_err(tls_error)?;
        Ok(Box::new(TlsStream::new(session)))
    }
}
