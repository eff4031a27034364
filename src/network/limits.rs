//! The limits of a server that only delay work.

use io_api::{Tunable, Tuning};

/// What a connection buffers when the read-ahead memory is used up: enough to classify a request.
pub(crate) const READ_AHEAD_BYTES_MIN: usize = 512;

const READ_AHEAD_BYTES: Tunable = Tunable::new("read-ahead", READ_AHEAD_BYTES_MIN as u32, 64 << 10);
const IN_FLIGHT_MAX: Tunable = Tunable::new("pipelined requests", 1, 64);
const IN_FLIGHT_BYTES_MAX: Tunable = Tunable::new("pipelined bytes", 1 << 10, 8 << 20);
const UNSENT_BYTES_MAX: Tunable = Tunable::new("unsent bytes", 64, 64 << 10);
const STARTED_PER_TURN_MAX: Tunable = Tunable::new("started requests", 1, 64);
const WORK_PER_TURN_MAX: Tunable = Tunable::new("work of an account", 128, 512 << 10);
const LOGIN_STEPS_PER_TURN_MAX: Tunable = Tunable::new("login steps", 1, 16);

/// The values under a node's tuning.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// What a connection buffers before admission.
    pub(crate) read_ahead_bytes: usize,
    /// Pipelined Produce requests of one connection.
    pub(crate) in_flight: usize,
    /// Their bytes, at which the next one waits.
    pub(crate) in_flight_bytes: usize,
    /// Unsent response bytes above which the next request waits.
    pub(crate) unsent_bytes: usize,
    /// Requests of one connection that start in one turn.
    pub(crate) started_per_turn: usize,
    /// Work that a client account may start in one turn, in bytes decoded or encoded: a few
    /// milliseconds. The rest waits for the next turn, behind other classes.
    pub(crate) work_per_turn: usize,
    /// SASL steps in one turn. Each may verify a signature.
    pub(crate) login_steps_per_turn: usize,
}

impl Limits {
    pub(crate) fn new(tuning: Tuning) -> Self {
        Self {
            read_ahead_bytes: READ_AHEAD_BYTES.count(tuning),
            in_flight: IN_FLIGHT_MAX.count(tuning),
            in_flight_bytes: IN_FLIGHT_BYTES_MAX.count(tuning),
            unsent_bytes: UNSENT_BYTES_MAX.count(tuning),
            started_per_turn: STARTED_PER_TURN_MAX.count(tuning),
            work_per_turn: WORK_PER_TURN_MAX.count(tuning),
            login_steps_per_turn: LOGIN_STEPS_PER_TURN_MAX.count(tuning),
        }
    }
}
