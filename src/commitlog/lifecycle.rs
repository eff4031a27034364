//! The state machine for recovery, truncation, renaming, closing and deletion.
//!
//! A log runs at most one [`Operation`]. Only a deletion can be requested during one, and waits for
//! it. [`Lifecycle::apply`] makes every transition, and panics on one that is not in this table.
//!
//! | State | Input | Next state |
//! |---|---|---|
//! | `Open` | `Truncate` | `Busy(Draining)` |
//! | `Busy(Draining)` | `StartTruncation` | `Busy(Truncating)` |
//! | `Busy(Truncating)` | `Reload` | `Busy(Recovering)` |
//! | `Open` | `Rename` | `Busy(Renaming)` |
//! | `Busy` | `Finish` | `Open` |
//! | `Busy(Recovering)` | `Stray` | `Closed` |
//! | `Open`, `Busy(Draining)` | `Close` | `Closing` |
//! | `Closing` | `Seal` | `Sealing` |
//! | `Sealing` | `Finish` | `Closed` |
//! | `Busy`, with effects in flight | `Delete` | `Deleting`, after the operation |
//! | any other, once | `Delete` | `Deleting` |
//! | `Deleting`, after `Truncating` | `Reload` | `Deleting`, after `Recovering` |
//! | `Deleting`, after an operation | `Finish`, `Stray` | `Deleting` |
//! | `Deleting` | `Finish` | `Deleted` |
//! | any | `Fail` | `Failed` |

mod deletion;
mod rename;
mod truncation;

use crate::recovery::Recovery;

pub(crate) use deletion::{Deletion, DeletionProgress};
pub(crate) use rename::{Rename, RenameProgress};
pub(crate) use truncation::{Truncation, TruncationPlan, TruncationProgress, TruncationTarget};

/// The state of a log, as its owner sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogState {
    /// It is being created, recovered or truncated, and serves no requests.
    Opening,
    /// It serves appends and reads.
    Open,
    /// It is being flushed, and still serves reads.
    Closing,
    /// It was closed cleanly, or deleted.
    Closed,
    /// It is being deleted.
    Deleting,
    /// Its disk has failed, or its files are unreadable.
    Failed,
}

#[derive(Debug)]
#[repr(C)] // `reported` shares a cache line with the next field of the log.
pub(crate) struct Lifecycle {
    state: State,
    /// Derived from `state` at each transition, because every request reads it.
    reported: LogState,
}

#[derive(Debug)]
enum State {
    Open,
    Busy(Operation),
    /// The remaining batches are being written.
    Closing,
    /// The active segment is being sealed, as the last step of closing.
    Sealing,
    Closed,
    Deleting {
        deletion: Box<Deletion>,
        after: Option<Operation>,
        /// A log that is deleted during its recovery reports `Opening` until that ends.
        is_opening: bool,
    },
    Deleted,
    Failed {
        is_deleted: bool,
    },
}

#[derive(Debug)]
pub(crate) enum Operation {
    Recovering(Box<Recovery>),
    /// A truncation waits for the effects in flight. The log still serves reads.
    Draining(TruncationTarget),
    Truncating(Box<Truncation>),
    Renaming(Rename),
}

#[derive(Debug)]
pub(crate) enum Input {
    Truncate(TruncationTarget),
    StartTruncation(Box<Truncation>),
    Reload(Box<Recovery>),
    Rename(Rename),
    /// The directory belonged to another topic.
    Stray,
    Close,
    Seal,
    Delete(Box<Deletion>),
    /// The current operation, closing or deletion is complete or cancelled.
    Finish,
    Fail,
}

impl Lifecycle {
    /// Without a recovery, the log has failed.
    pub(crate) fn new(recovery: Option<Recovery>) -> Self {
        let recovering = recovery.map(|it| State::Busy(Operation::Recovering(Box::new(it))));
        let state = recovering.unwrap_or(State::Failed { is_deleted: false });
        Self { reported: state.reported(), state }
    }

    pub(crate) fn apply(&mut self, input: Input) {
        use Operation::{Draining, Recovering, Renaming, Truncating};
        use State::{Busy, Closed, Closing, Deleted, Deleting, Failed, Open, Sealing};
        let is_deleted = self.is_deleted();
        self.state = match (std::mem::replace(&mut self.state, Failed { is_deleted }), input) {
            (Open, Input::Truncate(target)) => Busy(Draining(target)),
            (Busy(Draining(_)), Input::StartTruncation(truncation)) => Busy(Truncating(truncation)),
            (Busy(Truncating(_)), Input::Reload(recovery)) => Busy(Recovering(recovery)),
            (Open, Input::Rename(rename)) => Busy(Renaming(rename)),
            (Busy(_), Input::Finish) => Open,
            (Busy(Recovering(_)), Input::Stray) => Closed,
            (Open | Busy(Draining(_)), Input::Close) => Closing,
            (Closing, Input::Seal) => Sealing,
            (Sealing, Input::Finish) => Closed,
            (Busy(operation), Input::Delete(deletion)) if operation.is_in_flight() => {
                let is_opening = matches!(operation, Recovering(_));
                Deleting { deletion, after: Some(operation), is_opening }
            }
            (_, Input::Delete(deletion)) if !is_deleted => {
                Deleting { deletion, after: None, is_opening: false }
            }
            (Deleting { deletion, after: Some(Truncating(_)), .. }, Input::Reload(recovery)) => {
                Deleting { deletion, after: Some(Recovering(recovery)), is_opening: false }
            }
            (Deleting { deletion, after: Some(_), .. }, Input::Finish | Input::Stray) => {
                Deleting { deletion, after: None, is_opening: false }
            }
            (Deleting { after: None, .. }, Input::Finish) => Deleted,
            (_, Input::Fail) => Failed { is_deleted },
            (state, input) => panic!("illegal log transition: {input:?} in state {state:?}"),
        };
        self.reported = self.state.reported();
    }

    pub(crate) fn state(&self) -> LogState {
        self.reported
    }

    /// Whether the log is open and runs no operation.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.state, State::Open)
    }

    /// Whether the log is open and its directory keeps its name.
    pub(crate) fn may_open_files(&self) -> bool {
        matches!(self.state, State::Open | State::Busy(Operation::Draining(_)))
    }

    pub(crate) fn is_renaming(&self) -> bool {
        matches!(self.operation(), Some(Operation::Renaming(_)))
    }

    /// Whether files are getting new paths, so that none may be unlinked.
    pub(crate) fn is_moving_files(&self) -> bool {
        match self.operation() {
            Some(Operation::Truncating(truncation)) => truncation.is_renaming_files(),
            operation => matches!(operation, Some(Operation::Renaming(_))),
        }
    }

    pub(crate) fn is_sealing(&self) -> bool {
        matches!(self.state, State::Sealing)
    }

    /// Whether the deletion of the log was requested.
    pub(crate) fn is_deleted(&self) -> bool {
        use State::{Deleted, Deleting, Failed};
        matches!(self.state, Deleting { .. } | Deleted | Failed { is_deleted: true })
    }

    pub(crate) fn operation(&self) -> Option<&Operation> {
        match &self.state {
            State::Busy(operation) => Some(operation),
            State::Deleting { after, .. } => after.as_ref(),
            _ => None,
        }
    }

    pub(crate) fn operation_mut(&mut self) -> Option<&mut Operation> {
        match &mut self.state {
            State::Busy(operation) => Some(operation),
            State::Deleting { after, .. } => after.as_mut(),
            _ => None,
        }
    }

    /// The deletion, once no operation precedes it.
    pub(crate) fn deletion(&self) -> Option<&Deletion> {
        let State::Deleting { deletion, after: None, .. } = &self.state else { return None };
        Some(deletion)
    }

    pub(crate) fn deletion_mut(&mut self) -> Option<&mut Deletion> {
        let State::Deleting { deletion, after: None, .. } = &mut self.state else { return None };
        Some(deletion)
    }
}

impl State {
    fn reported(&self) -> LogState {
        match self {
            Self::Open | Self::Busy(Operation::Draining(_) | Operation::Renaming(_)) => {
                LogState::Open
            }
            Self::Busy(_) | Self::Deleting { is_opening: true, .. } => LogState::Opening,
            Self::Closing | Self::Sealing => LogState::Closing,
            Self::Closed | Self::Deleted => LogState::Closed,
            Self::Deleting { .. } => LogState::Deleting,
            Self::Failed { .. } => LogState::Failed,
        }
    }
}

impl Operation {
    /// Whether outcomes will arrive for it. Otherwise it can be cancelled.
    fn is_in_flight(&self) -> bool {
        match self {
            Self::Recovering(recovery) => !recovery.is_stalled(),
            Self::Draining(_) => false,
            Self::Truncating(truncation) => !truncation.is_stalled() && !truncation.is_done(),
            Self::Renaming(rename) => !rename.is_stalled() && !rename.is_done(),
        }
    }
}
