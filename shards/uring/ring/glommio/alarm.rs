//! Ends long sleeps with a timerfd that glommio polls.
//!
//! glommio submits its earliest timer before each sleep and cancels it afterwards. Most sleeps end
//! long before their timeout, and this one stays armed across them.

use std::io;
use std::os::fd::OwnedFd;
use std::task::Waker;
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::readiness::Readiness;

/// glommio parks without running the woken tasks if its latency ring has a completion just after a
/// poll. This bounds that delay.
const SLEEP_MAX: Duration = Duration::from_millis(250);
const DISARMED: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

pub(super) struct Alarm {
    timer: OwnedFd,
    readiness: Readiness,
    armed_for: Option<Instant>,
}

impl Alarm {
    pub(super) fn new(waker: Waker) -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        Ok(Self { readiness: Readiness::new(timer.try_clone()?, waker), timer, armed_for: None })
    }

    /// Makes the timer fire within `timeout`, which is not zero. An earlier deadline is kept.
    pub(super) fn arm(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout.map_or(SLEEP_MAX, |timeout| timeout.min(SLEEP_MAX));
        let deadline = Instant::now() + timeout;
        if self.armed_for.is_none_or(|at| deadline < at) {
            self.set(Timespec::try_from(timeout).map_err(io::Error::other)?)?;
            self.armed_for = Some(deadline);
        }
        Ok(())
    }

    pub(super) fn on_fired(&mut self) -> io::Result<()> {
        // Setting the timer also makes it unreadable again.
        self.set(DISARMED)?;
        self.armed_for = None;
        self.readiness.restart();
        Ok(())
    }

    fn set(&self, it_value: Timespec) -> io::Result<()> {
        let value = Itimerspec { it_interval: DISARMED, it_value };
        Ok(timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &value).map(drop)?)
    }
}
