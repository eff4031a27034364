//! A TCP proxy between loopback ports that can fail, add delays and change its target.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use crate::ports::reserve_ports;

const BUFFER_BYTES: usize = 256 << 10;
/// The start of a connection that is searched for a marker.
const MARKED_BYTES: usize = 128;
/// How many reads a distant link holds in each direction.
const DELAYED_READS_MAX: usize = 256;

/// How a [`Proxy`] treats its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// It forwards everything.
    Up,
    /// It holds the first bytes of each response for this long. Bandwidth is not limited.
    Late(Duration),
    /// It delays all bytes by half of this round trip, in each direction.
    Distant(Duration),
    /// It accepts connections and discards what they send.
    Silent,
    /// It closes every connection.
    Down,
}

/// Dropping it closes its port and its connections.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// `None` once the proxy is dropped.
    target: Option<u16>,
    link: Link,
    /// The link applies to the connections whose first request contains this.
    marker: String,
    connections: Vec<Weak<Connection>>,
}

#[derive(Debug)]
struct Connection {
    client: TcpStream,
    server: TcpStream,
    awaits_response: AtomicBool,
    first_request: OnceLock<String>,
}

impl Proxy {
    /// Listens on a new port, and forwards to the port `target`.
    ///
    /// # Errors
    /// No port is free.
    pub fn start(target: u16) -> Result<Self, String> {
        let port = reserve_ports(1)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = listener.map_err(|error| format!("listening on port {port}: {error}"))?;
        let state = State {
            target: Some(target),
            link: Link::Up,
            marker: String::new(),
            connections: Vec::new(),
        };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        thread::spawn(move || accept(&listener, &shared));
        Ok(Self { port, state })
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends new connections to another port, as a changed DNS name would.
    pub fn set_target(&self, target: u16) {
        lock(&self.state).target = Some(target);
    }

    /// Limits delays to the connections whose first bytes contain this text, such as a client id.
    pub fn delay_only(&self, marker: &str) {
        marker.clone_into(&mut lock(&self.state).marker);
    }

    /// Applies to all connections. The end of a silence closes them, because they have lost bytes.
    pub fn set_link(&self, link: Link) {
        let mut state = lock(&self.state);
        if link == Link::Down || state.link == Link::Silent {
            state.connections.drain(..).filter_map(|it| it.upgrade()).for_each(|it| it.close());
        }
        state.link = link;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.set_link(Link::Down);
        lock(&self.state).target = None;
        // This wakes the accepting thread.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Mutex<State>>) {
    for client in listener.incoming().flatten() {
        let Some(target) = lock(shared).target else { return };
        let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)) else { continue };
        let mut state = lock(shared);
        if state.link == Link::Down {
            continue;
        }
        let connection = Arc::new(Connection {
            client,
            server,
            awaits_response: false.into(),
            first_request: OnceLock::new(),
        });
        state.connections.retain(|it| it.strong_count() > 0);
        state.connections.push(Arc::downgrade(&connection));
        for is_request in [true, false] {
            let (connection, shared) = (Arc::clone(&connection), Arc::clone(shared));
            thread::spawn(move || {
                // The connection ends whether a socket has failed or was closed.
                let _ = thread::scope(|scope| connection.forward(is_request, &shared, scope));
                connection.close();
            });
        }
    }
}

impl State {
    fn link_of(&self, first_request: &str) -> Link {
        if first_request.contains(&self.marker) { self.link } else { Link::Up }
    }
}

impl Connection {
    fn forward<'a>(
        &'a self,
        is_request: bool,
        state: &Mutex<State>,
        scope: &'a Scope<'a, '_>,
    ) -> io::Result<()> {
        let Self { client, server, awaits_response, first_request } = self;
        let (mut from, mut to) = if is_request { (client, server) } else { (server, client) };
        to.set_nodelay(true)?;
        let (mut buffer, mut delayed) = (vec![0; BUFFER_BYTES], None);
        while let length @ 1.. = from.read(&mut buffer)? {
            let starts_response = awaits_response.swap(is_request, Ordering::SeqCst) && !is_request;
            let first = || String::from_utf8_lossy(&buffer[..length.min(MARKED_BYTES)]).into();
            let link = lock(state).link_of(first_request.get_or_init(first));
            match link {
                Link::Silent | Link::Down => continue,
                Link::Late(delay) if starts_response => thread::sleep(delay),
                Link::Distant(_) if delayed.is_none() => delayed = Some(deliver_later(to, scope)),
                Link::Up | Link::Late(_) | Link::Distant(_) => {}
            }
            let Some(delayed) = &delayed else {
                to.write_all(&buffer[..length])?;
                continue;
            };
            let delay =
                if let Link::Distant(round_trip) = link { round_trip / 2 } else { Duration::ZERO };
            let sent = delayed.send((Instant::now() + delay, buffer[..length].to_vec()));
            sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    }

    fn close(&self) {
        // Either fails only if it is closed already.
        let _ = (self.client.shutdown(Shutdown::Both), self.server.shutdown(Shutdown::Both));
    }
}

/// Starts a thread that writes each chunk of bytes at its time.
fn deliver_later<'a>(
    mut to: &'a TcpStream,
    scope: &'a Scope<'a, '_>,
) -> SyncSender<(Instant, Vec<u8>)> {
    let (sender, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(DELAYED_READS_MAX);
    scope.spawn(move || {
        chunks.into_iter().try_for_each(|(time, bytes)| {
            thread::sleep(time.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        })
    });
    sender
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo(mut stream: &TcpStream) -> io::Result<()> {
        stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0]))
    }

    #[test]
    fn a_link_delays_swallows_or_ends_responses_and_recovers() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let proxy = Proxy::start(server.local_addr().unwrap().port()).unwrap();
        thread::spawn(move || {
            server.incoming().flatten().for_each(|it| drop(io::copy(&mut &it, &mut &it)));
        });
        let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port())).unwrap();
        let (stream, delay, started) = (connect(), Duration::from_millis(20), Instant::now());
        proxy.set_link(Link::Late(delay));
        echo(&stream).and_then(|()| echo(&stream)).unwrap();
        assert!(started.elapsed() >= 2 * delay);
        let started = Instant::now();
        proxy.set_link(Link::Distant(delay));
        echo(&stream).and_then(|()| echo(&stream)).unwrap();
        assert!(started.elapsed() >= 2 * delay);

        proxy.set_link(Link::Silent);
        stream.set_read_timeout(Some(delay)).unwrap();
        assert_eq!(echo(&stream).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        stream.set_read_timeout(None).unwrap();
        proxy.set_link(Link::Down);
        assert!(echo(&stream).is_err() && echo(&connect()).is_err());
        proxy.set_link(Link::Up);
        echo(&connect()).unwrap();
    }
}
