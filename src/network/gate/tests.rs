use base::Token;
use io_api::{Effect, IoError, IoErrorKind};

use super::*;

const INTERNAL: u16 = 0;
const EXTERNAL: u16 = 1;
const CLIENT: &str = "10.0.0.1";

#[derive(Default)]
struct Harness {
    gate: ConnectionGate,
    now: Instant,
    effects: Effects<()>,
    admitted: usize,
    on_probation: usize,
    closed: usize,
    evicted: u32,
    lookups: usize,
}

impl Harness {
    fn new(configure: impl FnOnce(&mut ConnectionLimits)) -> Self {
        let listeners = [INTERNAL, EXTERNAL].map(|it| (it, Default::default())).into();
        let mut limits =
            ConnectionLimits { listeners, protected: Some(INTERNAL), ..Default::default() };
        limits.inter_broker = Some(INTERNAL);
        configure(&mut limits);
        let mut harness = Self::default();
        harness.gate.configure(harness.now, limits, &mut harness.effects);
        harness
    }

    /// Returns how many connections were admitted and closed so far.
    fn poll(&mut self) -> (usize, usize) {
        while let Some((number, _)) = self.gate.next_admitted(self.now, &mut self.effects) {
            self.on_probation += usize::from(untagged(number).1 == Standing::Probation);
            self.admitted += 1;
        }
        self.evicted += self.gate.take_evictions(self.now).map_or(0, |(count, _)| count);
        for effect in self.effects.drain() {
            match effect {
                Effect::Socket(SocketEffect::Close { .. }) => self.closed += 1,
                Effect::Socket(SocketEffect::Resolve { .. }) => self.lookups += 1,
                other => panic!("{other:?}"),
            }
        }
        (self.admitted, self.closed)
    }

    fn connect(&mut self, listener: u16, address: &str, count: usize) -> (usize, usize) {
        let peer = SocketAddr::new(address.parse().unwrap(), 1);
        for _ in 0..count {
            self.gate.accepted(self.now, listener, SocketId(Token::NONE), peer, &mut self.effects);
            self.poll();
        }
        self.poll()
    }

    fn release(&mut self, listener: u16) -> (usize, usize) {
        self.change(listener, Standing::Client, true)
    }

    fn change(&mut self, listener: u16, from: Standing, is_closed: bool) -> (usize, usize) {
        let change =
            ConnectionChange { listener, address: CLIENT.parse().unwrap(), from, is_closed };
        self.gate.on_change(self.now, change);
        self.poll()
    }

    fn advance(&mut self, ms: u64) -> (usize, usize) {
        let end = self.now + Duration::from_millis(ms);
        while let Some(at) = self.gate.next_timer().filter(|at| *at <= end) {
            assert!(at > self.now, "the gate spins");
            self.now = at;
            self.poll();
        }
        self.now = end;
        (self.admitted, self.closed)
    }
}

#[test]
fn connections_over_the_limit_wait_in_a_bounded_queue_until_a_deadline() {
    let mut harness = Harness::new(|limits| limits.total.count = Some(2));
    assert_eq!(harness.connect(EXTERNAL, CLIENT, WAITING_MAX + 3), (2, 1));
    assert_eq!(harness.release(EXTERNAL), (3, 1));
    assert_eq!(harness.advance(29_999), (3, 1));
    assert_eq!(harness.advance(1), (3, WAITING_MAX));
    assert_eq!(harness.gate.next_timer(), None);
}

#[test]
fn the_inter_broker_listener_evicts_clients_and_has_only_its_own_limit() {
    let mut harness = Harness::new(|limits| {
        limits.total.count = Some(2);
        limits.listeners.get_mut(&INTERNAL).unwrap().1.count = Some(3);
    });
    harness.connect(EXTERNAL, CLIENT, 3);
    assert_eq!((harness.connect(INTERNAL, CLIENT, 1), harness.evicted), ((3, 0), 1));
    assert_eq!((harness.release(EXTERNAL), harness.evicted), ((3, 0), 1));
    assert_eq!((harness.connect(INTERNAL, CLIENT, 5), harness.evicted), ((5, 0), 2));
    harness.advance(1_000);
    assert_eq!(harness.evicted, 3, "an eviction that closed nothing is repeated");
}

#[test]
fn at_the_open_file_limit_clients_wait_and_a_listener_of_nodes_evicts() {
    let mut harness = Harness::new(|limits| {
        (limits.descriptors, limits.node_listeners) = (Some(64), vec![INTERNAL]);
    });
    assert_eq!((harness.connect(EXTERNAL, CLIENT, 70), harness.evicted), ((64, 4), 0));
    assert_eq!((harness.connect(INTERNAL, CLIENT, 10), harness.evicted), ((68, 8), 4));
    assert_eq!((harness.release(EXTERNAL), harness.evicted), ((69, 8), 5));
}

#[test]
fn connection_rates_delay_all_but_the_inter_broker_listener() {
    let of_listener = Harness::new(|it| it.listeners.get_mut(&EXTERNAL).unwrap().1.rate = Some(20));
    for mut harness in [of_listener, Harness::new(|it| it.total.rate = Some(20))] {
        assert_eq!(harness.connect(EXTERNAL, CLIENT, 1_000), (201, 0));
        assert_eq!(harness.connect(INTERNAL, CLIENT, 1_000), (1_201, 0));
        assert_eq!(harness.advance(25_010), (1_501, 0));
    }
}

#[test]
fn an_allow_list_matches_mapped_addresses() {
    let mut harness = Harness::new(|limits| {
        limits.address_counts.default = Some(0);
        limits.address_counts.overrides.insert(CLIENT.into(), 2);
    });
    assert_eq!(harness.connect(EXTERNAL, "10.0.0.2", 1), (0, 1));
    assert_eq!(harness.connect(EXTERNAL, "::ffff:10.0.0.1", 3), (2, 2));
    harness.release(EXTERNAL);
    assert_eq!(harness.connect(INTERNAL, CLIENT, 2), (3, 3));
}

#[test]
fn an_address_over_its_rate_is_closed_after_a_delay() {
    let mut harness = Harness::new(|limits| limits.address_rates.default = Some(1));
    assert_eq!(harness.connect(EXTERNAL, CLIENT, WAITING_MAX + 11), (10, 1));
    assert_eq!(harness.advance(1_000), (10, WAITING_MAX + 1));
    for _ in 0..340 {
        harness.advance(100);
        harness.connect(EXTERNAL, CLIENT, 1);
    }
    assert_eq!(harness.admitted, 35);
    assert_eq!(harness.connect(EXTERNAL, "10.0.0.2", 5).0, 40);
}

fn allowing_a_name() -> Harness {
    Harness::new(|limits| {
        limits.address_counts.default = Some(0);
        limits.address_counts.overrides.insert("client".into(), 1);
    })
}

#[test]
fn connections_wait_for_the_lookup_of_a_host_name() {
    let mut harness = allowing_a_name();
    assert_eq!((harness.connect(EXTERNAL, CLIENT, 2), harness.lookups), ((0, 0), 1));
    harness.gate.on_resolved(harness.now, Ok(vec![([10, 0, 0, 1], 0).into()]));
    assert_eq!((harness.poll(), harness.gate.next_timer()), ((1, 1), None));
}

#[test]
fn a_slow_lookup_leaves_the_default_limit_and_a_failed_one_is_repeated() {
    let mut harness = allowing_a_name();
    harness.connect(EXTERNAL, CLIENT, 1);
    assert_eq!(harness.advance(5_000), (0, 1));
    let (subject, cause) = Default::default();
    let error = IoError { kind: IoErrorKind::NotFound, action: "resolve", subject, cause };
    harness.gate.on_resolved(harness.now, Err(error));
    assert_eq!((harness.connect(EXTERNAL, CLIENT, 1), harness.lookups), ((0, 2), 1));
    harness.advance(30_000);
    assert_eq!(harness.lookups, 2);
}

/// Each allows ten connections at once, or eleven.
const LIMITS: [fn(&mut ConnectionLimits); 6] = [
    |limits| limits.address_counts.default = Some(10),
    |limits| limits.address_rates.default = Some(1),
    |limits| (limits.total.count, limits.protected) = (Some(10), None),
    |limits| (limits.total.rate, limits.protected) = (Some(1), None),
    |limits| limits.listeners.get_mut(&INTERNAL).unwrap().1.count = Some(10),
    |limits| limits.listeners.get_mut(&INTERNAL).unwrap().1.rate = Some(1),
];

#[test]
fn brokers_leave_every_limit_to_clients_and_connect_when_those_have_reached_it() {
    for configure in LIMITS {
        let (clients, _) = Harness::new(configure).connect(INTERNAL, CLIENT, 20);
        let mut harness = Harness::new(configure);
        for _ in 0..100 {
            harness.connect(INTERNAL, CLIENT, 1);
            harness.change(INTERNAL, Standing::Client, false);
        }
        assert_eq!(harness.connect(INTERNAL, CLIENT, clients), (100 + clients, 0));
        assert_eq!(harness.on_probation, 0);
        for _ in 0..3 {
            harness.connect(INTERNAL, CLIENT, 100);
            (0..100).for_each(|_| _ = harness.change(INTERNAL, Standing::Probation, false));
        }
        assert_eq!((harness.on_probation, harness.closed, harness.evicted), (300, 0, 0));
        harness.connect(INTERNAL, CLIENT, 1);
        let (admitted, _) = harness.change(INTERNAL, Standing::Probation, true);
        assert_eq!(harness.connect(INTERNAL, CLIENT, 5).0, admitted, "a client gets no further");
    }
}

#[test]
fn probation_evicts_no_client_and_is_only_for_the_listener_and_address_of_a_broker() {
    let mut harness = Harness::new(|limits| limits.total.count = Some(2));
    harness.connect(INTERNAL, CLIENT, 1);
    harness.change(INTERNAL, Standing::Client, false);
    assert_eq!(harness.connect(EXTERNAL, CLIENT, 3), (3, 0));
    assert_eq!((harness.connect(INTERNAL, CLIENT, 5), harness.evicted), ((8, 0), 0));
    assert_eq!((harness.connect(INTERNAL, "10.0.0.2", 1), harness.evicted), ((9, 0), 1));
    let mut limits = harness.gate.limits.clone();
    limits.address_counts.default = Some(0);
    harness.gate.configure(harness.now, limits, &mut harness.effects);
    assert_eq!(harness.connect(INTERNAL, CLIENT, 1), (9, 1), "an allow list applies");
}
