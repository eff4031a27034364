//! Connections to brokers, opened on first use and closed after any failure.

use std::any::Any;
use std::net::TcpStream;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use base::SortedMap;
use protocol::{MetadataRequest, Request};

use crate::connection::{Client, InFlight};
use crate::error::{Error, ErrorKind, Result, explain_denial, fatal, unavailable};
use crate::requests::version_max;
use crate::transport::ClientSettings;

/// Addresses the connection for requests that any broker serves.
pub const ANY_BROKER: i32 = -1;
/// How long one address may take before the next is tried alongside it.
const CONNECT_STAGGER: Duration = Duration::from_millis(250);

/// Requests to the broker with this id.
type Operation<'a, T> = &'a (dyn Fn(i32, &mut Client) -> Result<T> + Sync);
type Erased = Box<dyn Any + Send>;

/// At most one connection to each broker, and one for [`ANY_BROKER`].
#[derive(Debug)]
pub struct Connections {
    bootstrap: Vec<String>,
    pub(super) settings: ClientSettings,
    addresses: SortedMap<i32, String>,
    /// Each connection with its serial number.
    open: SortedMap<i32, (u64, Client)>,
    opened: u64,
    /// Until when a broker is skipped, so that a frozen one does not delay every request.
    timed_out: SortedMap<i32, (Instant, Error)>,
}

/// A request whose response is unread.
#[derive(Debug)]
pub struct Sent<R> {
    broker: i32,
    serial: u64,
    request: InFlight<R>,
}

impl Connections {
    pub(super) fn new(bootstrap: Vec<String>, settings: ClientSettings) -> Self {
        let (addresses, open, timed_out) = Default::default();
        Self { bootstrap, settings, addresses, open, opened: 0, timed_out }
    }

    /// A copy that knows these brokers, but has no open connection.
    pub(super) fn fork(&self) -> Self {
        let fork = Self::new(self.bootstrap.clone(), self.settings.clone());
        Self { addresses: self.addresses.clone(), opened: self.opened, ..fork }
    }

    pub(super) fn set_address(&mut self, broker: i32, address: String) {
        self.addresses.insert(broker, address);
    }

    /// Sends a request without waiting for its response.
    pub fn send<R: Request>(&mut self, broker: i32, request: &R) -> Result<Sent<R>> {
        let (serial, client) = self.connect(broker)?;
        let version = client.version::<R>()?.min(version_max(R::API_KEY));
        match client.send(version, request) {
            Ok(request) => Ok(Sent { broker, serial: *serial, request }),
            Err(error) => Err(self.fail(broker, error)),
        }
    }

    /// Each broker's responses must be received in the order of the requests.
    pub fn receive<R: Request>(&mut self, sent: Sent<R>, timeout: Duration) -> Result<R::Response> {
        let response = self.reader(sent.broker, sent.serial, timeout)?.receive(sent.request);
        response.map_err(|error| self.fail(sent.broker, error))
    }

    /// The socket of an open connection, to poll it.
    pub fn socket(&self, broker: i32) -> Option<&TcpStream> {
        self.open.get(&broker).map(|(_, client)| client.socket())
    }

    /// Drops the connection with its unread responses.
    pub fn close(&mut self, broker: i32) {
        self.open.remove(&broker);
    }

    /// Whether a connection is open or can be opened.
    pub fn is_reachable(&mut self, broker: i32) -> bool {
        self.connect(broker).is_ok()
    }

    /// Runs an operation on one broker, without retries.
    pub(super) fn on<T>(
        &mut self,
        broker: i32,
        operation: impl FnOnce(&mut Client) -> Result<T>,
    ) -> Result<T> {
        let (serial, timeout) = (self.connect(broker)?.0, self.settings.timeout());
        operation(self.reader(broker, serial, timeout)?).map_err(|error| match error.kind() {
            ErrorKind::Kafka(_) => error,
            _ => self.fail(broker, error),
        })
    }

    /// Runs an operation on each of these brokers in parallel, without retries.
    pub fn on_each<T: Send + 'static>(
        &mut self,
        brokers: &[i32],
        operation: Operation<'_, T>,
    ) -> Vec<(i32, Result<T>)> {
        // Erasing the type compiles the threads once.
        let results =
            self.run_parallel(brokers, &|id, client| Ok(Box::new(operation(id, client)?)));
        let restore = |any: Erased| *any.downcast().expect("the operation returned this type");
        results.into_iter().map(|(broker, result)| (broker, result.map(restore))).collect()
    }

    fn run_parallel(
        &mut self,
        brokers: &[i32],
        operation: Operation<'_, Erased>,
    ) -> Vec<(i32, Result<Erased>)> {
        let (settings, mut results) = (&self.settings.clone(), Vec::new());
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for &broker in brokers {
                let existing = self.open.remove(&broker);
                match self.address(broker).map(str::to_owned) {
                    Err(error) => results.push((broker, Err(error))),
                    Ok(address) => {
                        let run = move || {
                            let mut client =
                                existing.map_or_else(|| open(&address, settings), |it| Ok(it.1))?;
                            client.socket().set_read_timeout(Some(settings.timeout()))?;
                            match operation(broker, &mut client) {
                                Err(error) if !matches!(error.kind(), ErrorKind::Kafka(_)) => {
                                    Err(error)
                                }
                                result => Ok((client, result.map_err(explain_denial))),
                            }
                        };
                        threads.push((broker, scope.spawn(run)));
                    }
                }
            }
            for (broker, thread) in threads {
                let result = match thread.join().expect("a panic aborts") {
                    Ok((client, result)) => self.register(broker, Ok(client)).and(result),
                    Err(error) => Err(self.fail(broker, error)),
                };
                results.push((broker, result));
            }
        });
        results
    }

    fn connect(&mut self, broker: i32) -> Result<&mut (u64, Client)> {
        if !self.open.contains_key(&broker) {
            let result = match broker {
                ANY_BROKER => Ok(self.open_any()?),
                _ => open(self.address(broker)?, &self.settings),
            };
            self.register(broker, result)?;
        }
        Ok(self.open.get_mut(&broker).expect("the connection is registered"))
    }

    fn reader(&mut self, broker: i32, serial: u64, timeout: Duration) -> Result<&mut Client> {
        let connection = self.open.get_mut(&broker).filter(|(current, _)| *current == serial);
        let lost = || unavailable(format!("lost the connection to broker {broker}"));
        let (_, client) = connection.ok_or_else(lost)?;
        client.socket().set_read_timeout(Some(timeout))?;
        // A broker that throttles this connection also delays reading the next request.
        client.socket().set_write_timeout(Some(timeout))?;
        Ok(client)
    }

    pub(super) fn address(&self, broker: i32) -> Result<&str> {
        match (self.timed_out.get(&broker), self.addresses.get(&broker)) {
            (Some((until, error)), _) if Instant::now() < *until => Err(error.clone()),
            (_, Some(address)) => Ok(address),
            (_, None) => Err(unavailable(format!("broker {broker} is offline"))),
        }
    }

    fn register(&mut self, broker: i32, result: Result<Client>) -> Result<()> {
        let client = result.map_err(|error| self.fail(broker, error))?;
        self.opened += 1;
        self.open.insert(broker, (self.opened, client));
        Ok(())
    }

    fn fail(&mut self, broker: i32, error: Error) -> Error {
        self.close(broker);
        if broker == ANY_BROKER {
            // A SASL listener accepts ApiVersions and disconnects at the next request.
            let lacks_login = self.addresses.is_empty()
                && self.opened > 2
                && error.kind() == ErrorKind::Closed
                && !self.settings.protocol().starts_with("SASL");
            return match lacks_login {
                true => {
                    let advice = "does the listener require SASL? Then pass --command-config";
                    Error::new(ErrorKind::Unreachable, format!("{error}; {advice}"))
                }
                false => error,
            };
        }
        let error = error.context(format!("broker {broker}"));
        if error.kind() == ErrorKind::Timeout {
            let until = Instant::now() + self.settings.timeout();
            self.timed_out.insert(broker, (until, error.clone()));
        }
        error
    }

    /// The first connection that succeeds. A cluster that was never reached is not retried.
    fn open_any(&self) -> Result<Client> {
        let known = self.addresses.values().filter(|address| !self.bootstrap.contains(address));
        let mut addresses = Vec::from_iter(self.bootstrap.iter().chain(known));
        // A reconnection starts elsewhere, in case the last broker had stale metadata.
        let first = (self.opened as usize).checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        let (sender, results) = mpsc::channel();
        let mut errors = Vec::new();
        for address in addresses {
            let (address, settings, sender) =
                (address.clone(), self.settings.clone(), sender.clone());
            thread::Builder::new().spawn(move || drop(sender.send(open(&address, &settings))))?;
            match results.recv_timeout(CONNECT_STAGGER) {
                Ok(Ok(client)) => return Ok(client),
                Ok(Err(error)) => errors.push(error),
                Err(_) => {}
            }
        }
        drop(sender);
        for result in results {
            match result {
                Ok(client) => return Ok(client),
                Err(error) => errors.push(error),
            }
        }
        if let Some(error) = errors.iter().find(|error| !error.is_retriable()) {
            return Err(error.clone());
        }
        let message = Vec::from_iter(errors.iter().map(Error::to_string)).join("; ");
        Err(if self.opened == 0 {
            Error::new(ErrorKind::Unreachable, format!("{message}; -b sets the address"))
        } else {
            unavailable(message)
        })
    }
}

fn open(address: &str, settings: &ClientSettings) -> Result<Client> {
    let client = Client::open(address, settings);
    let client = client.map_err(|it| it.context(format!("cannot connect to {address}")))?;
    match client.version::<MetadataRequest>() {
        Ok(_) => Ok(client),
        Err(_) => {
            Err(fatal(format!("{address} is a controller's listener; pass a broker's address")))
        }
    }
}
