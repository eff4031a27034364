//! The lifetime of a thread's `LocalExecutor` and of its blocking threads.

use std::cell::Cell;
use std::io;
use std::mem::ManuallyDrop;
use std::rc::Rc;
use std::time::{Duration, Instant};

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement};

use super::{Glommio, Operation, Outcome};
use crate::pool::{DROP_TIMEOUT, mark_disk_thread};
use crate::ring::blocking;

/// glommio starts these threads with the executor.
const BLOCKING_THREADS: usize = 4;
/// Entries of each of glommio's three submission queues.
const RING_DEPTH: usize = 256;
/// The main task suspends in every turn, so it needs no preemption. If that timer expires between a
/// poll and the run of the tasks that it has woken, glommio parks without running them.
const PREEMPTION_INTERVAL: Duration = Duration::from_secs(365 * 86_400);

/// The executor's blocking threads. They share one queue, in which a stalled disk would delay all
/// others, so an operation is started only on an idle thread.
#[derive(Default)]
pub(super) struct BlockingPool {
    running: Cell<usize>,
}

impl BlockingPool {
    pub(super) fn has_idle_thread(&self) -> bool {
        self.running.get() < BLOCKING_THREADS
    }

    pub(super) fn start(
        self: &Rc<Self>,
        operation: Operation,
        done: impl FnOnce(Outcome) + 'static,
    ) {
        self.running.update(|count| count + 1);
        let pool = Rc::clone(self);
        let job = glommio::executor().spawn_blocking(move || {
            mark_disk_thread();
            blocking::perform(operation)
        });
        let task = glommio::spawn_local(async move {
            done(job.await);
            pool.running.update(|count| count - 1);
        });
        task.detach();
    }

    async fn await_idle(&self) {
        let deadline = Instant::now() + DROP_TIMEOUT;
        while self.running.get() > 0 && Instant::now() < deadline {
            glommio::timer::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Runs `body` as the main task of a new executor on the calling thread.
pub(in crate::ring) fn run<U: Copy, R>(
    cpu: Option<usize>,
    body: impl AsyncFnOnce(Glommio<U>) -> R,
) -> io::Result<R> {
    // A blocking thread panics if it finishes after its executor is dropped.
    let executor = ManuallyDrop::new(build(cpu)?);
    let pool = Rc::new(BlockingPool::default());
    let result = executor.run(async {
        let result = body(Glommio::new(Rc::clone(&pool))?).await;
        pool.await_idle().await;
        Ok(result)
    });
    if pool.running.get() == 0 {
        drop(ManuallyDrop::into_inner(executor));
    }
    result
}

fn build(cpu: Option<usize>) -> io::Result<LocalExecutor> {
    let make = |placement| {
        LocalExecutorBuilder::new(placement)
            .blocking_thread_pool_placement(PoolPlacement::Unbound(BLOCKING_THREADS))
            .preempt_timer(PREEMPTION_INTERVAL)
            .ring_depth(RING_DEPTH)
            .io_memory(0)
            .make()
    };
    // The blocking threads inherit the name.
    let name = rustix::thread::name()?;
    rustix::thread::set_name(c"glommio-io")?;
    // Pinning needs the CPU topology in sysfs, which a sandbox may hide.
    let pinned = cpu.and_then(|cpu| make(Placement::Fixed(cpu)).ok());
    let executor = pinned.map_or_else(|| make(Placement::Unbound), Ok);
    rustix::thread::set_name(&name)?;
    Ok(executor?)
}
