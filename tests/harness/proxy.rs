//! A TCP proxy between loopback ports that can fail, add delays and change its target.

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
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
/// How often a held connection checks its link.
const HOLD_INTERVAL: Duration = Duration::from_millis(20);

/// How a [`Proxy`] treats its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// It forwards everything.
    Up,
    /// It holds the first bytes of each response for this long. Bandwidth is not limited.
    Late(Duration),
    /// It delays all bytes by half of this round trip, in each direction.
    Distant(Duration),
    /// It delivers nothing until the link changes, and loses nothing, like TCP in a short outage.
    Held,
    /// It accepts connections and discards what they send.
    Silent,
    /// It closes every connection.
    Down,
}

/// Follows one connection of a [`Proxy`], and chooses its link in place of the proxy.
pub trait Watcher: Debug + Send + Sync {
    /// The client has sent these bytes.
    fn on_request(&self, bytes: &[u8]);
    /// The link that applies now.
    fn link(&self) -> Link;
}

/// Creates the watchers of a proxy's connections.
pub trait Watchers: Debug + Send {
    /// The watcher of a new connection.
    fn watch(&self) -> Box<dyn Watcher>;
}

/// Dropping it closes its port and its connections.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    target: u16,
    /// `None` while the port is closed.
    listener: Option<TcpListener>,
    watchers: Option<Box<dyn Watchers>>,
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
    watcher: Option<Box<dyn Watcher>>,
}

impl Proxy {
    /// Listens on a new port, and forwards to the port `target`.
    ///
    /// # Errors
    /// No port is free.
    pub fn start(target: u16) -> Result<Self, String> {
        let state = State {
            target,
            listener: None,
            watchers: None,
            link: Link::Up,
            marker: String::new(),
            connections: Vec::new(),
        };
        let proxy = Self { port: reserve_ports(1)?, state: Arc::new(Mutex::new(state)) };
        proxy.open_port().map(|()| proxy)
    }

    /// Listens again after [`Proxy::close_port`].
    ///
    /// # Errors
    /// The port is in use.
    pub fn open_port(&self) -> Result<(), String> {
        let describe = |error| format!("listening on port {}: {error}", self.port);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).map_err(describe)?;
        lock(&self.state).listener = Some(listener.try_clone().map_err(describe)?);
        let shared = Arc::clone(&self.state);
        thread::spawn(move || accept(&listener, &shared));
        Ok(())
    }

    /// Refuses new connections, as the port of a process that has exited does.
    pub fn close_port(&self) {
        if let Some(listener) = lock(&self.state).listener.take() {
            // On Linux, this ends listening at once, and wakes the accepting thread.
            let _ = TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both);
        }
    }

    /// Gives each new connection a watcher.
    pub fn set_watchers(&self, watchers: impl Watchers + 'static) {
        lock(&self.state).watchers = Some(Box::new(watchers));
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends new connections to another port, as a changed DNS name would.
    pub fn set_target(&self, target: u16) {
        lock(&self.state).target = target;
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
        self.close_port();
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Mutex<State>>) {
    let is_open =
        |it: &io::Result<_>| !it.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::InvalidInput);
    for client in listener.incoming().take_while(is_open).flatten() {
        let target = lock(shared).target;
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
            watcher: state.watchers.as_ref().map(|it| it.watch()),
        });
        state.connections.retain(|it| it.strong_count() > 0);
        state.connections.push(Arc::downgrade(&connection));
        for is_request in [true, false] {
            let (connection, shared) = (Arc::clone(&connection), Arc::clone(shared));
            thread::spawn(move || {
                // The connection ends whether a socket has failed or was closed.
                let _ = thread::scope(|scope| connection.forward(is_request, &shared, scope));
                connection.await_link(&shared);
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
        let Self { client, server, awaits_response, first_request, watcher } = self;
        let (mut from, mut to) = if is_request { (client, server) } else { (server, client) };
        to.set_nodelay(true)?;
        let (mut buffer, mut delayed) = (vec![0; BUFFER_BYTES], None);
        while let length @ 1.. = from.read(&mut buffer)? {
            let starts_response = awaits_response.swap(is_request, Ordering::SeqCst) && !is_request;
            let first = || String::from_utf8_lossy(&buffer[..length.min(MARKED_BYTES)]).into();
            first_request.get_or_init(first);
            watcher.iter().filter(|_| is_request).for_each(|it| it.on_request(&buffer[..length]));
            let link = self.await_link(state);
            match link {
                Link::Silent | Link::Down => continue,
                Link::Late(delay) if starts_response => thread::sleep(delay),
                Link::Distant(_) if delayed.is_none() => delayed = Some(deliver_later(to, scope)),
                Link::Up | Link::Late(_) | Link::Distant(_) | Link::Held => {}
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

    /// The connection's link, once it is not held.
    fn await_link(&self, state: &Mutex<State>) -> Link {
        let first_request = self.first_request.get().map_or("", String::as_str);
        let common = || lock(state).link_of(first_request);
        loop {
            match self.watcher.as_ref().map_or_else(common, |it| it.link()) {
                Link::Held => thread::sleep(HOLD_INTERVAL),
                link => return link,
            }
        }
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

        proxy.set_link(Link::Held);
        stream.set_read_timeout(Some(delay)).unwrap();
        assert_eq!(echo(&stream).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        stream.set_read_timeout(None).unwrap();
        proxy.set_link(Link::Up);
        (&stream).read_exact(&mut [0]).unwrap();

        proxy.set_link(Link::Silent);
        stream.set_read_timeout(Some(delay)).unwrap();
        assert_eq!(echo(&stream).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        stream.set_read_timeout(None).unwrap();
        proxy.set_link(Link::Down);
        assert!(echo(&stream).is_err() && echo(&connect()).is_err());
        proxy.set_link(Link::Up);
        echo(&connect()).unwrap();

        proxy.close_port();
        let refusal = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port())).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::ConnectionRefused);
        proxy.open_port().unwrap();
        echo(&connect()).unwrap();
    }
}
