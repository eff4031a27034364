//! The clocks of a node.

use base::{Instant, Now};
use uring::{monotonic_nanos, wall_nanos};

const NANOS_PER_MILLI: u64 = 1_000_000;

/// Reads the time. All copies share the start of monotonic time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start_nanos: u64,
    wall_ms: i64,
    /// The wall clock cannot reach its next millisecond earlier, unless it is set.
    wall_expires_at: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start_nanos: monotonic_nanos(), wall_ms: 0, wall_expires_at: Instant::ZERO }
    }

    #[inline]
    pub(crate) fn now(&mut self) -> Now {
        let mono = self.mono();
        if mono >= self.wall_expires_at {
            self.set_wall(mono, wall_nanos());
        }
        Now { mono, wall_ms: self.wall_ms }
    }

    #[inline]
    pub(crate) fn mono(&self) -> Instant {
        Instant::from_nanos(monotonic_nanos() - self.start_nanos)
    }

    fn set_wall(&mut self, mono: Instant, wall_nanos: u64) {
        self.wall_ms = (wall_nanos / NANOS_PER_MILLI).cast_signed();
        let left = NANOS_PER_MILLI - wall_nanos % NANOS_PER_MILLI;
        self.wall_expires_at = Instant::from_nanos(mono.as_nanos() + left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wall_clock_is_read_again_when_its_millisecond_ends() {
        let mut clock = Clock::start();
        clock.set_wall(Instant::from_nanos(5), 7_999_990);
        assert_eq!((clock.wall_ms, clock.wall_expires_at), (7, Instant::from_nanos(15)));
        let before = wall_nanos() / NANOS_PER_MILLI;
        assert!(clock.now().wall_ms >= before.cast_signed());
    }
}
