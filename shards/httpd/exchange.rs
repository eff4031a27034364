//! The requests and responses of one connection.

use std::io::{self, ErrorKind, Read, Write};

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderValue, Request, Response, StatusCode};
use ureq_proto::server::state::ProvideResponse;
use ureq_proto::server::{RecvRequestResult, Reply, SendResponseResult};

const BUFFER_BYTES: usize = 4096;

/// What the peer sent.
pub(crate) enum Received {
    Request(Box<Request<()>>, Responder),
    /// The request cannot be served. The connection closes after this status.
    Invalid(StatusCode),
}

/// Sends the response to one request.
pub(crate) struct Responder(Box<Reply<ProvideResponse>>);

/// Reads a request of up to `bytes_max`. Pipelined bytes stay in `pending`.
#[expect(clippy::indexing_slicing, reason = "a read returns at most the length of its buffer")]
pub(crate) fn receive(
    stream: &mut dyn Read,
    pending: &mut Vec<u8>,
    bytes_max: usize,
) -> io::Result<Received> {
    let mut reply = Reply::new().map_err(io::Error::other)?;
    let request = loop {
        match reply.try_request(pending) {
            Ok((used, Some(request))) => {
                pending.drain(..used);
                break request;
            }
            Ok((_, None)) if pending.len() < bytes_max => {}
            Ok((_, None)) => {
                return Ok(Received::Invalid(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE));
            }
            Err(_) => return Ok(Received::Invalid(StatusCode::BAD_REQUEST)),
        }
        let mut buffer = [0; BUFFER_BYTES];
        match stream.read(&mut buffer[..BUFFER_BYTES.min(bytes_max - pending.len())]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => pending.extend_from_slice(&buffer[..count]),
            // A read with a timeout is not restarted after SIGCONT.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    };
    // The library ignores the body of a HEAD, which would then be read as the next request.
    let headers = request.headers();
    let has_body = headers.contains_key(TRANSFER_ENCODING)
        || headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
    Ok(match reply.proceed() {
        Some(RecvRequestResult::ProvideResponse(reply)) if !has_body => {
            Received::Request(Box::new(request), Responder(Box::new(reply)))
        }
        _ => Received::Invalid(StatusCode::PAYLOAD_TOO_LARGE),
    })
}

/// Responds to a request that could not be parsed or has a body.
pub(crate) fn reject(stream: &mut dyn Write, status: StatusCode) -> io::Result<()> {
    let head = format!("HTTP/1.1 {status}\r\n{CONNECTION}: close\r\n{CONTENT_LENGTH}: 0\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    stream.flush()
}

impl Responder {
    /// Returns whether the connection may be reused.
    #[expect(clippy::indexing_slicing, reason = "the encoder returns what it wrote")]
    pub(crate) fn send(
        self,
        stream: &mut dyn Write,
        response: Response<Bytes>,
    ) -> io::Result<bool> {
        let (mut head, body) = response.into_parts();
        head.headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
        let mut reply = self.0.provide(Response::from_parts(head, ())).map_err(io::Error::other)?;
        while !reply.is_finished() {
            let mut buffer = [0; BUFFER_BYTES];
            let count = reply.write(&mut buffer).map_err(io::Error::other)?;
            stream.write_all(&buffer[..count])?;
        }
        let reply = match reply.proceed() {
            SendResponseResult::Cleanup(reply) => reply,
            SendResponseResult::SendBody(mut reply) => {
                stream.write_all(&body)?;
                reply.consume_direct_write(body.len()).map_err(io::Error::other)?;
                reply.proceed()
            }
        };
        stream.flush()?;
        Ok(!reply.must_close_connection())
    }
}
