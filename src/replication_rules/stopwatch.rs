//! Times a follower's acknowledgement of one write per health check (decision 0088).

use base::{Duration, Instant, Offset};

const NEVER: Offset = Offset(i64::MAX);

/// How long a follower has taken, or has kept the leader waiting so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The time since the write.
    pub time: Duration,
    /// Whether the leader is still waiting.
    pub is_pending: bool,
}

/// Where a follower stands, which decides whether its time says anything about its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// It is in the ISR, and has fetched from this leader.
    InSync,
    /// It has reached the log end within `replica.lag.time.max.ms`.
    CaughtUp,
    /// It is neither, but has fetched in the last seconds.
    Behind,
    /// It does not fetch, for instance because its directory is full.
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It starts with the next write.
    Armed,
    Running,
    Stopped,
}

#[derive(Clone, Copy, Debug)]
#[repr(C)] // Most fetches read only the first field.
pub(crate) struct Stopwatch {
    /// The fetch offset that stops it.
    awaited: Offset,
    state: State,
    /// When it was armed or started.
    since: Instant,
    /// The last complete measurement.
    last: Duration,
}

impl Stopwatch {
    pub(crate) fn new(now: Instant) -> Self {
        Self { state: State::Armed, awaited: NEVER, since: now, last: Duration::ZERO }
    }

    pub(crate) fn on_write(&mut self, now: Instant, end: Offset) {
        if self.state == State::Armed {
            (self.state, self.awaited, self.since) = (State::Running, end, now);
        }
    }

    #[inline(always)]
    pub(crate) fn on_fetch(&mut self, now: Instant, offset: Offset) {
        if offset >= self.awaited {
            self.stop(now);
        }
    }

    #[cold]
    fn stop(&mut self, now: Instant) {
        (self.state, self.awaited, self.last) = (State::Stopped, NEVER, now.since(self.since));
    }

    /// The last measurement, or the current one if that is longer already.
    pub(crate) fn latest(&self, now: Instant) -> Duration {
        if self.state == State::Running { self.last.max(now.since(self.since)) } else { self.last }
    }

    /// Takes a complete measurement once. `missing` is the log end if the follower is behind it.
    pub(crate) fn read(&mut self, now: Instant, missing: Option<Offset>) -> Option<Reading> {
        match (self.state, missing) {
            (State::Stopped, _) | (State::Armed | State::Running, None) => {
                let state = std::mem::replace(&mut self.state, State::Armed);
                (self.awaited, self.since) = (NEVER, now);
                (state == State::Stopped).then_some(Reading { time: self.last, is_pending: false })
            }
            // Producers that wait for earlier records cause no further write.
            (State::Armed | State::Running, Some(end)) => {
                self.on_write(self.since, end);
                Some(Reading { time: now.since(self.since), is_pending: true })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_times_the_first_write_after_each_reading_or_else_the_records_before_it() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let reading =
            |ms, is_pending| Some(Reading { time: Duration::from_millis(ms), is_pending });
        let mut watch = Stopwatch::new(at(0));
        assert_eq!(watch.read(at(500), None), None);
        watch.on_write(at(600), Offset(5));
        watch.on_write(at(610), Offset(9));
        watch.on_fetch(at(620), Offset(4));
        watch.on_fetch(at(630), Offset(5));
        assert_eq!(watch.read(at(1_000), Some(Offset(9))), reading(30, false));
        assert_eq!(watch.read(at(1_500), Some(Offset(9))), reading(500, true));
        watch.on_fetch(at(1_700), Offset(9));
        assert_eq!(watch.read(at(2_000), None), reading(700, false));
        assert_eq!(watch.read(at(2_500), None), None);
    }
}
