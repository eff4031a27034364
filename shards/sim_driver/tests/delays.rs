//! Pauses, delayed connections and receive windows.

use std::cell::RefCell;
use std::rc::Rc;

use base::{Duration, HostPort, Instant, Now, ShardId, Token};
use io_api::{Effects, Event, Machine, Part, SocketEffect, SocketId};
use sim_driver::{Direction, FaultPlan, PinnedMachine, Route, World, WorldOptions};

const PORT: u16 = 9092;
const SERVER: usize = 0;
const CLIENT: usize = 1;
const SECOND: Duration = Duration::from_secs(1);

/// The client sends ten bytes, and the server echoes them four at a time.
struct Peer {
    node: usize,
    reads: Rc<RefCell<[Vec<usize>; 2]>>,
}

impl Machine for Peer {
    type Message = ();

    fn step(&mut self, _: Now, event: Event<()>, effects: &mut Effects<()>) {
        let (token, address) = (Token::from_bits(1), World::<()>::address(SERVER, PORT));
        let send = |socket, bytes| SocketEffect::Send { socket, parts: vec![Part::Bytes(bytes)] };
        if let Event::Received { bytes, .. } = &event {
            self.reads.borrow_mut()[self.node].push(bytes.len());
        }
        effects.socket(match event {
            Event::Started if self.node == SERVER => {
                SocketEffect::Listen { token, address, backlog: 1, tls: None }
            }
            Event::Started => SocketEffect::Connect {
                token,
                to: HostPort::new(address.ip().to_string(), PORT),
                tls: None,
            },
            Event::Accepted { socket, .. } => {
                SocketEffect::HandOver { socket, to: ShardId(0), listener: 0 }
            }
            Event::Connected { result: Ok(socket), .. } => send(socket, "0123456789".into()),
            Event::Received { socket, bytes } if self.node == SERVER => send(socket, bytes),
            _ => return,
        });
    }

    fn receive_window(&self, _: SocketId) -> usize {
        4
    }
}

/// The bytes that server and client receive during a fault of one second. All arrive after it.
fn received_during(fault: impl FnOnce(&mut World<()>)) -> [usize; 2] {
    let faults = FaultPlan::fault_free();
    let options = WorldOptions { seed: 1, faults, planted: None, lane_slots: 1, trace_lines: 0 };
    let (mut world, reads) = (World::new(options), Rc::default());
    for _ in [SERVER, CLIENT] {
        let node = world.add_node();
        let machine = Box::new(Peer { node, reads: Rc::clone(&reads) });
        world.start(node, vec![PinnedMachine { core: 0, machine }]);
    }
    world.next_event(Instant::ZERO);
    fault(&mut world);
    let [during, after] = [SECOND / 2, SECOND * 2].map(|time| {
        world.next_event(Instant::ZERO + time);
        reads.borrow().each_ref().map(|reads| reads.iter().sum::<usize>())
    });
    assert_eq!(after, [10, 10]);
    assert_eq!(reads.borrow()[SERVER], [4, 4, 2]);
    during
}

#[test]
fn a_paused_node_reads_only_after_it_resumes() {
    assert_eq!(received_during(|world| world.pause(SERVER, SECOND)), [0, 0]);
}

#[test]
fn a_delay_holds_back_one_direction_of_one_route() {
    for (port, direction, expected) in [
        (PORT, Direction::Requests, [0, 0]),
        (PORT, Direction::Responses, [10, 0]),
        (PORT + 1, Direction::Requests, [10, 10]),
    ] {
        let route = Route { client: CLIENT, server: SERVER, port, direction };
        assert_eq!(received_during(|world| world.delay_route(route, SECOND)), expected);
    }
}
