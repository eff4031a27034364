//! Divides the open file limit, so that inbound connections cannot take every descriptor.

use config::BrokerConfig;

/// A higher limit, as some container runtimes set, is treated as this one.
const TOTAL_MAX: u64 = 1 << 24;
/// The kernel's table gets room for this many at the start, which takes 1 MiB.
const RESERVED_MAX: u32 = 1 << 17;
/// For the standard streams, listening sockets, directory locks and the like.
const PROCESS_DESCRIPTORS: u32 = 64;
/// A node cannot start with fewer of them.
const PROCESS_DESCRIPTORS_MIN: u32 = 16;
/// For a shard's ring or epoll instance, and its eventfds.
const SHARD_DESCRIPTORS: u32 = 4;
/// The sixteenths of the remainder that the connections of the main listeners may take. With the
/// overflow of `network::ConnectionGate` that is two thirds.
const CONNECTION_SIXTEENTHS: u32 = 9;
/// The controller listeners of a combined node serve mostly other nodes. They get this fraction.
const CONTROLLER_DIVISOR: u32 = 32;
/// They get at least this many connections, as far as an eighth of the limit allows.
const CONTROLLER_CONNECTIONS_MIN: u32 = 256;

/// The limits on inbound connections. Log files and outbound connections share the rest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Descriptors {
    /// The soft `RLIMIT_NOFILE`.
    pub(crate) total: u32,
    pub(crate) broker_connections: u32,
    pub(crate) controller_connections: u32,
}

impl Descriptors {
    /// Raises the soft limit first. If that fails, the runtime warns of a low limit. Fails if the
    /// shards' own descriptors would leave none for a log or a connection.
    pub(crate) fn of_process(config: &BrokerConfig, data_shards: usize) -> Result<Self, String> {
        let _ = uring::raise_open_files_limit();
        let total = uring::open_files_limit().min(TOTAL_MAX) as u32;
        let needed = PROCESS_DESCRIPTORS_MIN + SHARD_DESCRIPTORS * (data_shards as u32 + 1);
        if total < needed {
            return Err(format!(
                "this node needs at least {needed} open files, and the limit is {total}: raise it \
                 with `ulimit -n 100000` or LimitNOFILE=100000 in the systemd unit"
            ));
        }
        // Without it, the table grows on demand.
        let _ = uring::reserve_descriptors(total.min(RESERVED_MAX));
        Ok(Self::divide(total, data_shards as u32, config.roles.broker))
    }

    fn divide(total: u32, data_shards: u32, is_broker: bool) -> Self {
        let fixed = PROCESS_DESCRIPTORS + SHARD_DESCRIPTORS * (data_shards + 1);
        // The fixed needs are overestimates, so a tiny limit still admits some connections.
        let usable = total.saturating_sub(fixed).max(total / 4);
        let main = usable / 16 * CONNECTION_SIXTEENTHS;
        let beside = (usable / CONTROLLER_DIVISOR).max(CONTROLLER_CONNECTIONS_MIN.min(usable / 8));
        let controller_connections = if is_broker { beside } else { main };
        Self { total, broker_connections: main, controller_connections }
    }
}
