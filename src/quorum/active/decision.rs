//! The steps of a handler that can run in later turns.

use std::fmt;

use bytes::Bytes;
use controller::Proposal;

/// Records and the encoded response, or the reason to close the connection.
pub(crate) type Encoded = Result<Proposal<Bytes>, String>;

/// A handler's result, or its next step. A step may own the applied image, which is current as long
/// as the controller decides nothing else.
pub(crate) enum Decision {
    /// With the number of elements or records that the step handles.
    Pending(usize, Box<dyn FnOnce() -> Decision>),
    Done(Encoded),
}

impl Decision {
    /// A finished decision without records.
    pub(crate) fn respond(response: Bytes) -> Self {
        Self::Done(Ok(Proposal::no_records(response)))
    }

    /// Runs `slice` in each step, until it returns the next decision or an error.
    pub(crate) fn repeat(
        size: usize,
        mut slice: Box<dyn FnMut() -> Option<Result<Self, String>>>,
    ) -> Self {
        let step = move || match slice() {
            Some(result) => result.unwrap_or_else(|error| Self::Done(Err(error))),
            None => Self::repeat(size, slice),
        };
        Self::Pending(size, Box::new(step))
    }

    /// Runs steps until one is larger than `size_max`.
    pub(crate) fn run_up_to(self, size_max: usize) -> Self {
        match self {
            Self::Pending(size, step) if size <= size_max => step().run_up_to(size_max),
            other => other,
        }
    }

    pub(crate) fn finish(self) -> Encoded {
        match self {
            Self::Pending(_, step) => step().finish(),
            Self::Done(result) => result,
        }
    }

    /// Makes the last step pass its result through `change`.
    pub(crate) fn map(self, change: impl FnOnce(Encoded) -> Encoded + 'static) -> Self {
        self.and_then(|result| Self::Done(change(result)))
    }

    /// Continues with the steps that `next` derives from the result.
    pub(crate) fn and_then(self, next: impl FnOnce(Encoded) -> Self + 'static) -> Self {
        match self {
            Self::Pending(size, step) => Self::Pending(size, Box::new(|| step().and_then(next))),
            Self::Done(result) => next(result),
        }
    }
}

impl fmt::Debug for Decision {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Decision")
    }
}
