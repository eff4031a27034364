//! When a JVM has warmed up. Its cost alone is too noisy to tell: it stays level for minutes while
//! the JIT compiler works through its queue.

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
            usage.total += process.cpu_seconds()?;
            usage.compiler += process.compiler_cpu_seconds();
        }
        Ok(usage)
    }

    pub(crate) fn is_warm_since(self, earlier: Self) -> bool {
        self.compiler - earlier.compiler <= (self.total - earlier.total) * COMPILER_SHARE_MAX
    }
}
