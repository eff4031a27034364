//! The broker's listening sockets: those of the file, and those added at run time (KIP-226).

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use base::{HostPort, Instant, ShardId, SortedMap, Timers, Token};
use broker_replicas::context::Context;
use broker_replicas::setup::Setup;
use config::{BrokerConfig, Listener};
use io_api::{IoErrorKind, IoResult, SocketEffect};
use metadata::SecurityProtocol;
use network::Bound;
use sasl::ListenerSasl;
use shard_messages::{ConnectionNotice, Endpoint, ListenerSetup, Request};

#[derive(Debug)]
struct Slot {
    name: Arc<str>,
    protocol: SecurityProtocol,
    /// `None` until its host is resolved.
    address: Option<SocketAddr>,
    /// The number of shards that do not know the listener yet. It is bound once all of them do,
    /// because a connection could overtake the notice.
    unaware_shards: u16,
    first_bind_at: Option<Instant>,
    bound_port: Option<u16>,
}

impl Slot {
    fn new(name: Arc<str>, protocol: SecurityProtocol, address: Option<SocketAddr>) -> Self {
        Self { name, protocol, address, unaware_shards: 0, first_bind_at: None, bound_port: None }
    }
}

/// The listeners of the primary shard, by number. Those of the file have their index in
/// [`Setup::listeners`]. Numbers are not reused, so late events of a removed listener are harmless.
#[derive(Debug)]
pub(super) struct Listeners {
    slots: SortedMap<u16, Slot>,
    numbers: std::ops::Range<u16>,
    /// Listeners whose address was in use.
    retries: Timers<u16>,
    /// Until the logs are open, the ports stay closed so that clients turn to other brokers.
    /// Only a port that the kernel chooses has to be bound before the registration.
    may_bind: bool,
    is_registered: bool,
}

impl Listeners {
    pub(super) fn new(setup: &Setup) -> Self {
        let mut numbers = 0..network::LISTENERS_END;
        let slots = setup.listeners.iter().zip(&mut numbers).map(|(it, number)| {
            (number, Slot::new(Arc::clone(&it.name), it.security_protocol, Some(it.address)))
        });
        Self {
            slots: slots.collect::<SortedMap<_, _>>(),
            numbers,
            retries: Timers::default(),
            may_bind: setup.listeners.iter().any(|it| it.advertised_port.is_none()),
            is_registered: false,
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = (u16, Arc<str>)> {
        self.slots.iter().map(|(number, slot)| (*number, Arc::clone(&slot.name)))
    }

    /// Opens and closes listeners to match `config`. As in Kafka, an open one keeps its address.
    pub(super) fn reconcile(&mut self, cx: &mut Context<'_>, config: &BrokerConfig) {
        let wanted = config.listeners.iter();
        let wanted = wanted.filter(|it| !config.controller_listener_names.contains(&it.name));
        for (number, name) in self.names().collect::<Vec<_>>() {
            // A stored `listeners` value may be older than the file.
            let mut kept = wanted.clone().chain(&cx.setup.config.advertised_listeners);
            let slot = &self.slots[&number];
            if !kept.any(|it| *it.name == *name && protocol_of(it) == slot.protocol) {
                self.remove(cx, number);
            } else if slot.first_bind_at.is_none() {
                self.bind(cx, number);
            }
        }
        for listener in wanted {
            if !self.slots.values().any(|slot| *slot.name == *listener.name)
                && let Err(error) = self.add(cx, config, listener)
            {
                tracing::error!(listener = listener.name, error, "cannot add the listener");
            }
        }
    }

    fn add(
        &mut self,
        cx: &mut Context<'_>,
        config: &BrokerConfig,
        listener: &Listener,
    ) -> Result<(), String> {
        let sasl = listener.protocol.uses_sasl().then(|| sasl_of(cx.setup, config, &listener.name));
        let sasl = sasl.transpose()?;
        let number = self.numbers.next().ok_or("too many listener changes; restart the broker")?;
        let ip = match listener.host.as_str() {
            "" => Some(Ipv6Addr::UNSPECIFIED.into()),
            host => host.parse().ok(),
        };
        if ip.is_none() {
            let name = HostPort::new(listener.host.as_str(), listener.port);
            cx.effects.socket(SocketEffect::Resolve { token: token_of(number), name });
        }
        let address = ip.map(|ip| SocketAddr::new(ip, listener.port));
        let slot = Slot::new(listener.name.as_str().into(), protocol_of(listener), address);
        notify_all(cx, &ConnectionNotice::ListenerAdded(number, Arc::clone(&slot.name), sasl));
        self.slots.insert(number, Slot { unaware_shards: cx.setup.data_shards, ..slot });
        Ok(())
    }

    fn remove(&mut self, cx: &mut Context<'_>, number: u16) {
        let Some(slot) = self.slots.remove(&number) else { return };
        tracing::info!(listener = &*slot.name, "removing the listener");
        cx.effects.socket(SocketEffect::StopListening { token: token_of(number) });
        notify_all(cx, &ConnectionNotice::ListenerRemoved(number));
    }

    /// The next change of the configuration tries again.
    fn give_up(&mut self, number: u16, error: &str) {
        if let Some(slot) = self.slots.remove(&number) {
            tracing::error!(listener = &*slot.name, error, "cannot add the listener");
        }
    }

    pub(super) fn on_known(&mut self, cx: &mut Context<'_>, number: u16) {
        let Some(slot) = self.slots.get_mut(&number) else { return };
        slot.unaware_shards -= 1;
        self.bind(cx, number);
    }

    pub(super) fn on_resolved(
        &mut self,
        cx: &mut Context<'_>,
        number: u16,
        result: IoResult<Vec<SocketAddr>>,
    ) {
        let Some(slot) = self.slots.get_mut(&number) else { return };
        match result {
            // Java prefers IPv4 too.
            Ok(addresses) => slot.address = addresses.into_iter().min_by_key(SocketAddr::is_ipv6),
            Err(error) => return self.give_up(number, &error.to_string()),
        }
        self.bind(cx, number);
    }

    fn bind(&mut self, cx: &mut Context<'_>, number: u16) {
        let Some(slot) = self.slots.get_mut(&number) else { return };
        let Some(address) = slot.address.filter(|_| self.may_bind && slot.unaware_shards == 0)
        else {
            return;
        };
        slot.first_bind_at.get_or_insert(cx.now.mono);
        cx.effects.socket(SocketEffect::Listen {
            token: token_of(number),
            address,
            backlog: cx.setup.config.listen_backlog(),
            tls: slot.protocol.uses_tls().then(|| Arc::clone(&slot.name)),
        });
    }

    /// Binds the listeners, unless that has begun.
    pub(super) fn listen(&mut self, cx: &mut Context<'_>) {
        if !std::mem::replace(&mut self.may_bind, true) {
            Vec::from_iter(self.slots.keys().copied()).into_iter().for_each(|it| self.bind(cx, it));
        }
    }

    pub(super) fn are_bound(&self, setup: &Setup) -> bool {
        self.of_file(setup).all(|(_, slot)| slot.bound_port.is_some())
    }

    /// Takes the result of a bind.
    pub(super) fn on_listening(
        &mut self,
        cx: &mut Context<'_>,
        number: u16,
        result: IoResult<SocketAddr>,
    ) {
        let Some(slot) = self.slots.get_mut(&number) else { return };
        let Some((address, first_bind_at)) = slot.address.zip(slot.first_bind_at) else { return };
        let may_lack_ipv6 = address.ip() == Ipv6Addr::UNSPECIFIED
            && result.as_ref().is_err_and(|error| error.kind != IoErrorKind::AddressInUse);
        let listener = slot.name.escape_debug();
        match network::bound(cx.now.mono, first_bind_at, address, result) {
            Bound::At(address) => {
                tracing::info!(%listener, %address, "listening");
                slot.bound_port = Some(address.port());
            }
            Bound::Again(at) => {
                tracing::debug!(%listener, "address in use; retrying");
                self.retries.set(at, number);
            }
            Bound::Refused(error) if usize::from(number) < cx.setup.listeners.len() => {
                cx.fail(error)
            }
            Bound::Refused(_) if may_lack_ipv6 => {
                slot.address = Some((Ipv4Addr::UNSPECIFIED, address.port()).into());
                self.bind(cx, number);
            }
            Bound::Refused(error) => self.give_up(number, &error),
        }
    }

    /// The endpoints to register, once, when the ports of all listeners of the file are known.
    pub(super) fn take_endpoints(&mut self, setup: &Setup) -> Option<Vec<Endpoint>> {
        if self.is_registered {
            return None;
        }
        let endpoints = self.of_file(setup).map(|(listener, slot)| {
            Some(Endpoint {
                name: Arc::clone(&listener.name),
                host: Arc::clone(&listener.advertised_host),
                port: listener.advertised_port.or(slot.bound_port)?,
                security_protocol: listener.security_protocol,
            })
        });
        let endpoints = endpoints.collect::<Option<_>>()?;
        self.is_registered = true;
        Some(endpoints)
    }

    fn of_file<'a>(
        &'a self,
        setup: &'a Setup,
    ) -> impl Iterator<Item = (&'a ListenerSetup, &'a Slot)> {
        self.slots.iter().map_while(|(at, slot)| Some((setup.listeners.get(*at as usize)?, slot)))
    }

    /// Closes the listening sockets, but not their connections.
    pub(super) fn stop(&mut self, cx: &mut Context<'_>) {
        for number in std::mem::take(&mut self.slots).into_keys() {
            cx.effects.socket(SocketEffect::StopListening { token: token_of(number) });
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.retries.next_at()
    }

    pub(super) fn on_time(&mut self, cx: &mut Context<'_>) {
        while let Some(number) = self.retries.expired(cx.now.mono) {
            self.bind(cx, number);
        }
    }
}

/// The listener of a socket event.
pub(super) fn number_of(token: Token) -> u16 {
    u16::try_from(token.to_bits()).expect("the token is a listener's number")
}

fn token_of(number: u16) -> Token {
    Token::from_bits(number.into())
}

fn protocol_of(listener: &Listener) -> SecurityProtocol {
    SecurityProtocol(listener.protocol.protocol_number())
}

/// The SASL setup from the properties file applies only if no dynamic config overrides it.
fn sasl_of(setup: &Setup, config: &BrokerConfig, name: &str) -> Result<Arc<ListenerSasl>, String> {
    let (file, current) = (setup.config.settings().originals(), config.settings().originals());
    let prefix = format!("listener.name.{}.", name.to_lowercase());
    let applies = |key: &str| {
        key.starts_with("sasl.") || key.strip_prefix(&prefix).is_some_and(|it| it.contains("sasl."))
    };
    let mut sasl = setup.sasl.clone();
    for (key, value) in current.iter().filter(|it| applies(it.0) && file.get(it.0) != Some(it.1)) {
        // The placeholder itself would become the password.
        if value.contains("${") {
            return Err(format!("{key}: config providers work only in the properties file"));
        }
        sasl.listeners.remove(name);
    }
    Ok(sasl.with_listener(name, current)?.listeners.remove(name).expect("it was just added"))
}

fn notify_all(cx: &mut Context<'_>, notice: &ConnectionNotice) {
    for to in (0..cx.setup.data_shards).map(ShardId) {
        cx.request(to, Token::NONE, Request::Connections(notice.clone()));
    }
}
