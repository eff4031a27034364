//! The io_uring backend: submission, completion, waiting and waking.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use base::{Slab, Token};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue, types};

use super::{OPERATIONS_MAX, Wait};
use crate::locked_memory::RingSize;
use crate::operation::{Completion, InFlight, Operation, OperationId};

/// The limits of bounded and unbounded io-wq workers. No operation should need one.
const WORKERS_MAX: [u32; 2] = [1, 1];
/// How long a dropped ring waits for its operations to be cancelled.
const DROP_TIMEOUT: Duration = Duration::from_secs(2);
/// The kernel releases the locked memory of a closed ring late, so a new one waits this long.
const MEMORY_RETRY: Duration = Duration::from_millis(20);
const MEMORY_RETRIES_MAX: usize = 50;

/// Since Linux 6.13, an `enter` runs only this many deferred completions.
const DEFERRED_PER_ENTER: usize = 20;
/// A burst is collected up to about as many completions as epoll returns at once.
const BURST_ENTERS_MAX: usize = 48;

/// The `user_data` of a wake-up from another ring. No token has this value.
const WAKE: u64 = u64::MAX;
/// The `user_data` of a submission whose completion is ignored.
const IGNORED: u64 = u64::MAX - 1;

/// An io_uring instance. It is confined to one thread (`SINGLE_ISSUER`), and completions run only
/// inside that thread's `enter` (`DEFER_TASKRUN`).
pub(super) struct Native<U: Copy> {
    uring: IoUring,
    in_flight: Slab<InFlight<U>>,
    /// Completions that were reaped early to unblock submission.
    reaped: VecDeque<cqueue::Entry>,
    handle: Arc<OwnedFd>,
    /// Keeps the target rings of queued `MSG_RING` entries open until they are submitted.
    wake_targets: Vec<Arc<OwnedFd>>,
    enter_flags: EnterFlags,
    /// The kernel rejects submissions from any other thread.
    _not_send: std::marker::PhantomData<*const ()>,
}

impl<U: Copy> Native<U> {
    pub(super) fn new(size: RingSize) -> io::Result<Self> {
        let mut retries = 0..MEMORY_RETRIES_MAX;
        let uring = loop {
            match build(size.submissions, size.completions) {
                Err(error)
                    if error.kind() == io::ErrorKind::OutOfMemory && retries.next().is_some() =>
                {
                    std::thread::sleep(MEMORY_RETRY);
                }
                result => break result?,
            }
        };
        let mut workers = WORKERS_MAX;
        uring.submitter().register_iowq_max_workers(&mut workers)?;
        // SAFETY: `kernel` keeps the descriptor open while it is duplicated.
        let own = unsafe { BorrowedFd::borrow_raw(uring.as_raw_fd()) }.try_clone_to_owned()?;
        let no_iowait = uring.params().is_feature_no_iowait();
        Ok(Self {
            uring,
            in_flight: Slab::new(OPERATIONS_MAX),
            reaped: VecDeque::new(),
            handle: Arc::new(own),
            wake_targets: Vec::new(),
            enter_flags: if no_iowait { EnterFlags::NO_IOWAIT } else { EnterFlags::empty() },
            _not_send: std::marker::PhantomData,
        })
    }

    pub(super) fn handle(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.handle)
    }

    pub(super) fn start(&mut self, operation: Operation, user: U) -> OperationId {
        let entry = operation.entry();
        let Ok(token) = self.in_flight.insert(InFlight { operation, user }) else {
            panic!("{OPERATIONS_MAX} operations are in flight on one ring");
        };
        self.push(&entry.user_data(token.to_bits()));
        OperationId(token)
    }

    pub(super) fn cancel(&mut self, operation: OperationId) {
        if self.in_flight.get(operation.0).is_some() {
            let entry = opcode::AsyncCancel::new(operation.0.to_bits()).build();
            self.push(&entry.user_data(IGNORED));
        }
    }

    pub(super) fn wake(&mut self, handle: &Arc<OwnedFd>) {
        let target = types::Fd(handle.as_raw_fd());
        let entry = opcode::MsgRingData::new(target, 0, WAKE, None).build();
        // Waking a ring that was dropped fails harmlessly.
        self.push(&entry.user_data(IGNORED).flags(squeue::Flags::SKIP_SUCCESS));
        self.wake_targets.push(Arc::clone(handle));
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn has_completions(&mut self) -> bool {
        let submission = self.uring.submission();
        if submission.taskrun() || submission.cq_overflow() {
            return true;
        }
        drop(submission);
        !self.reaped.is_empty() || !self.uring.completion().is_empty()
    }

    pub(super) fn enter(&mut self, wait: Wait) -> io::Result<()> {
        self.enter_once(wait)?;
        if self.uring.completion().len() >= DEFERRED_PER_ENTER {
            self.collect_burst()?;
        }
        Ok(())
    }

    /// The kernel's queue is in order of arrival, so a small request would wait there for a whole
    /// burst. Only the machines can let it overtake.
    #[cold]
    fn collect_burst(&mut self) -> io::Result<()> {
        for _ in 0..BURST_ENTERS_MAX {
            if !self.uring.submission().taskrun() {
                break;
            }
            self.enter_once(Wait::No)?;
        }
        Ok(())
    }

    fn enter_once(&mut self, wait: Wait) -> io::Result<()> {
        if wait == Wait::No {
            let submission = self.uring.submission();
            let idle = submission.is_empty() && !submission.taskrun() && !submission.cq_overflow();
            drop(submission);
            if idle {
                return Ok(());
            }
        }
        let result = match wait {
            Wait::No => self.uring.submit(),
            Wait::Forever => self.uring.submitter().submit_with_args_and_flags(
                1,
                &types::SubmitArgs::new(),
                self.enter_flags,
            ),
            Wait::AtMost(time) => {
                let time = types::Timespec::from(time);
                let args = types::SubmitArgs::new().timespec(&time);
                self.uring.submitter().submit_with_args_and_flags(1, &args, self.enter_flags)
            }
        };
        match result {
            Ok(_) => {}
            // A signal, the timeout, or a completion queue that must be drained first.
            Err(error)
                if matches!(
                    error.raw_os_error(),
                    Some(libc::EINTR | libc::ETIME | libc::EBUSY | libc::EAGAIN)
                ) => {}
            Err(error) => return Err(error),
        }
        if self.uring.submission().is_empty() {
            self.wake_targets.clear();
        }
        Ok(())
    }

    pub(super) fn submit(&mut self) -> io::Result<()> {
        let is_empty = self.uring.submission().is_empty();
        if is_empty { Ok(()) } else { self.enter_once(Wait::No) }
    }

    #[inline]
    pub(super) fn next_completion(&mut self) -> Option<Completion<U>> {
        loop {
            let entry = self.reaped.pop_front().or_else(|| self.uring.completion().next())?;
            if let Some(completion) = complete(&mut self.in_flight, &entry) {
                return Some(completion);
            }
        }
    }

    fn push(&mut self, entry: &squeue::Entry) {
        loop {
            // SAFETY: no entry points to memory.
            if unsafe { self.uring.submission().push(entry) }.is_ok() {
                return;
            }
            self.flush_submissions();
        }
    }

    fn flush_submissions(&mut self) {
        match self.uring.submit() {
            Ok(_) => self.wake_targets.clear(),
            Err(error) => {
                let transient = [libc::EINTR, libc::EBUSY, libc::EAGAIN];
                let is_transient =
                    error.raw_os_error().is_some_and(|code| transient.contains(&code));
                assert!(is_transient, "io_uring submission failed: {error}");
                // A full completion queue can block submission.
                self.reaped.extend(self.uring.completion());
            }
        }
    }
}

impl<U: Copy> Drop for Native<U> {
    fn drop(&mut self) {
        // The kernel would release the sockets of a closed ring only later.
        let deadline = std::time::Instant::now() + DROP_TIMEOUT;
        let cancel_all = opcode::AsyncCancel2::new(types::CancelBuilder::any()).build();
        self.push(&cancel_all.user_data(IGNORED));
        let _ = self.uring.submit();
        while !self.in_flight.is_empty() {
            let queue: Vec<cqueue::Entry> =
                self.reaped.drain(..).chain(self.uring.completion()).collect();
            if queue.is_empty() {
                let left = deadline.saturating_duration_since(std::time::Instant::now());
                if left.is_zero() {
                    break;
                }
                let time = types::Timespec::from(left.min(Duration::from_millis(100)));
                let args = types::SubmitArgs::new().timespec(&time);
                let _ = self.uring.submitter().submit_with_args(1, &args);
            }
            for entry in queue {
                drop(complete(&mut self.in_flight, &entry).map(|completion| completion.accepted));
            }
        }
    }
}

/// Creates an io_uring with the setup flags that this backend requires.
pub(crate) fn build(submissions: u32, completions: u32) -> io::Result<IoUring> {
    IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
        .setup_cqsize(completions)
        .dontfork()
        .build(submissions)
}

fn complete<U: Copy>(
    in_flight: &mut Slab<InFlight<U>>,
    entry: &cqueue::Entry,
) -> Option<Completion<U>> {
    if entry.user_data() == WAKE || entry.user_data() == IGNORED {
        return None;
    }
    let token = Token::from_bits(entry.user_data());
    let more = cqueue::more(entry.flags());
    let result = u32::try_from(entry.result())
        .map_err(|_| io::Error::from_raw_os_error(entry.result().wrapping_neg()));
    let found = in_flight.get(token).expect("an operation stays until its last completion");
    let user = found.user;
    let accepted = match (&found.operation, &result) {
        (Operation::Accept(_), Ok(_)) => {
            // SAFETY: `accept` returned a new descriptor, which has no other owner.
            Some(unsafe { OwnedFd::from_raw_fd(entry.result()) })
        }
        _ => None,
    };
    if !more {
        in_flight.remove(token);
    }
    Some(Completion { user, result, accepted, more })
}
