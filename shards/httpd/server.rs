//! The accepting thread and the connection threads.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use rustls::{ServerConnection, StreamOwned};
use smart_default::SmartDefault;

use crate::certificate::ReloadingTls;
use crate::connections::{Connections, Permit};
use crate::exchange::{self, Received};
use crate::socket::Timed;

/// Added to the nice value: about a tenth of a core that a shard also wants.
const NICE_INCREMENT: i32 = 10;
/// The pause after a failed accept, such as when the process has no descriptors left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Unread input is discarded for this long, because closing with it would reset the connection
/// before the peer has the response.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: u64 = 1 << 20;
/// Replaces both timeouts while the accepting thread serves a connection, and others wait.
const SHARED_TIMEOUT: Duration = Duration::from_secs(1);

/// Computes a response. It runs on the connection's thread and must not wait without a deadline.
pub type Handler = Box<dyn Fn(&Request<()>) -> Response<Bytes> + Send + Sync>;

/// What clients may use.
#[derive(Clone, Copy, Debug, SmartDefault)]
pub struct Limits {
    /// Open connections, and so threads.
    #[default(64)]
    pub connections: usize,
    /// The request line and headers.
    #[default(16 << 10)]
    pub request_bytes: usize,
    /// For receiving a request, including the idle time before it and the TLS handshake.
    #[default(Duration::from_secs(75))]
    pub request_timeout: Duration,
    /// For sending a response.
    #[default(Duration::from_secs(30))]
    pub response_timeout: Duration,
}

struct Server {
    tls: Option<ReloadingTls>,
    limits: Limits,
    handler: Handler,
    spawn: fn(Box<dyn FnOnce() + Send>) -> io::Result<()>,
}

/// The thread that serves a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    Own,
    /// No thread could be started. The probes must still get a response, so one request is served.
    Accepting,
}

/// Serves `listener` in the background until the process exits.
///
/// # Errors
/// If the thread cannot be started.
pub fn serve(
    listener: TcpListener,
    tls: Option<ReloadingTls>,
    limits: Limits,
    handler: Handler,
) -> io::Result<()> {
    let server = Arc::new(Server { tls, limits, handler, spawn });
    // Threads inherit the mask. One that took SIGTERM would skip the graceful shutdown.
    let _blocked = uring::Signals::block()?;
    spawn(Box::new(move || server.accept(&listener)))
}

fn spawn(work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    thread::Builder::new().name("admin".to_owned()).spawn(work).map(drop)
}

impl Server {
    fn accept(self: Arc<Self>, listener: &TcpListener) {
        // On Linux this affects only the calling thread and those that it starts.
        if let Err(error) = rustix::process::nice(NICE_INCREMENT) {
            tracing::debug!(%error, "cannot lower the admin listener's priority");
        }
        let connections = Connections::new(self.limits.connections);
        for socket in listener.incoming() {
            if let Err(error) = socket.and_then(|socket| self.start(socket, &connections)) {
                tracing::debug!(%error, "cannot accept an admin connection");
                thread::sleep(ACCEPT_BACKOFF);
            }
        }
    }

    fn start(
        self: &Arc<Self>,
        socket: TcpStream,
        connections: &Arc<Connections>,
    ) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let socket = Arc::new(socket);
        let (server, own, permit) =
            (Arc::clone(self), Arc::clone(&socket), connections.admit(&socket));
        if let Err(error) = (self.spawn)(Box::new(move || server.run(&own, &permit, Thread::Own))) {
            tracing::debug!(%error, "cannot start a thread for an admin connection");
            self.run(&socket, &connections.admit(&socket), Thread::Accepting);
        }
        Ok(())
    }

    fn run(&self, socket: &TcpStream, permit: &Permit, thread: Thread) {
        if let Err(error) = self.connection(socket, permit, thread) {
            tracing::debug!(%error, "admin connection closed");
        }
    }

    fn connection(&self, socket: &TcpStream, permit: &Permit, thread: Thread) -> io::Result<()> {
        let timed = Timed::new(socket);
        match &self.tls {
            None => self.requests(&mut &timed, &timed, permit, thread)?,
            Some(tls) => {
                let session = ServerConnection::new(tls.current()).map_err(io::Error::other)?;
                let mut stream = StreamOwned::new(session, &timed);
                self.requests(&mut stream, &timed, permit, thread)?;
                stream.conn.send_close_notify();
                stream.flush()?;
            }
        }
        socket.shutdown(Shutdown::Write)?;
        timed.expire_in(LINGER);
        io::copy(&mut Read::take(&timed, LINGER_BYTES_MAX), &mut io::sink()).map(drop)
    }

    fn requests(
        &self,
        stream: &mut (impl Read + Write),
        timed: &Timed<'_>,
        permit: &Permit,
        thread: Thread,
    ) -> io::Result<()> {
        let (request_timeout, response_timeout) = match thread {
            Thread::Own => (self.limits.request_timeout, self.limits.response_timeout),
            Thread::Accepting => (SHARED_TIMEOUT, SHARED_TIMEOUT),
        };
        let mut pending = Vec::new();
        loop {
            timed.expire_in(request_timeout);
            let (request, responder) =
                match exchange::receive(stream, &mut pending, self.limits.request_bytes)? {
                    Received::Request(request, responder) => (request, responder),
                    Received::Invalid(status) => return exchange::reject(stream, status),
                };
            let response = permit.handle(|| (self.handler)(&request));
            let mut response = response.ok_or(io::ErrorKind::ConnectionAborted)?;
            if thread == Thread::Accepting {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            timed.expire_in(response_timeout);
            if !responder.send(stream, response)? || thread == Thread::Accepting {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_thread_each_connection_gets_one_response() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // The requests arrive first, so that they do not race with the short timeout.
        let sockets = [(); 2].map(|()| {
            let mut socket = TcpStream::connect(address).unwrap();
            socket.write_all(b"GET /readyz HTTP/1.1\r\n\r\n").unwrap();
            socket
        });
        let server = Arc::new(Server {
            tls: None,
            limits: Limits { connections: 1, ..Limits::default() },
            handler: Box::new(|_| Response::new(Bytes::from_static(b"ready"))),
            spawn: |_| Err(io::ErrorKind::WouldBlock.into()),
        });
        thread::spawn(move || server.accept(&listener));
        for socket in sockets {
            let response = io::read_to_string(socket).unwrap();
            assert!(response.contains("connection: close\r\n"), "{response}");
            assert!(response.ends_with("\r\n\r\nready"), "{response}");
        }
    }
}
