//! When a JVM has warmed up. Its cost alone is too noisy to tell: it stays level for minutes while
//! the JIT compiler works through its queue.

use std::time::Duration;

use nix::time::ClockId;
use nix::unistd::Pid;

use crate::servers::Node;

/// A warm JVM spends at most this part of its CPU on compiling.
const COMPILER_SHARE_MAX: f64 = 0.1;

/// CPU seconds that running nodes have used, summed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CpuUsage {
    pub(crate) total: f64,
    pub(crate) compiler: f64,
}

impl CpuUsage {
    pub(crate) fn of(nodes: &[Node]) -> Result<Self, String> {
        let mut usage = Self::default();
        for process in nodes.iter().flat_map(|node| &node.process) {
            // The times in `/proc` have steps of 10 ms, which is all that a light load takes.
            let time = ClockId::pid_cpu_clock_id(Pid::from_raw(process.pid() as i32));
            let time = time.and_then(ClockId::now).map_err(|it| format!("a CPU clock: {it}"))?;
            usage.total += Duration::from(time).as_secs_f64();
            usage.compiler += process.compiler_cpu_seconds();
        }
        Ok(usage)
    }

    pub(crate) fn is_warm_since(self, earlier: Self) -> bool {
        self.compiler - earlier.compiler <= (self.total - earlier.total) * COMPILER_SHARE_MAX
    }
}
