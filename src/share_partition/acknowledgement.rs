//! A consumer's acknowledgements for one partition.

use base::Offset;

/// What a consumer says about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record for the application.
    Gap,
    /// It was processed.
    Accept,
    /// It is to be delivered again.
    Release,
    /// It cannot be processed.
    Reject,
    /// Its lock is to start again (KIP-1222).
    Renew,
}

impl AcknowledgeType {
    /// Indexed by the code in requests.
    pub const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// Consecutive offsets with one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// What happens to them.
    pub kind: AcknowledgeType,
}

/// Why a partition's acknowledgements were refused. None of them has any effect then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// The offsets are negative, out of order or overlap.
    InvalidOffsets,
    /// A type is unknown, or a batch has neither one type nor one for each offset.
    InvalidTypes,
    /// The request renews a lock without `IsRenewAck`.
    UndeclaredRenewal,
    /// An offset is above all that were delivered.
    NeverDelivered,
    /// The member holds no lock on a record.
    NotAcquired,
    /// The group has `share.renew.acknowledge.enable=false`.
    RenewalDisabled,
}

/// Acknowledgements in offset order, without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acknowledgements(Vec<Acknowledgement>);

impl Acknowledgements {
    /// Adds a batch of a request. `types` has one code for the batch, or one for each offset.
    ///
    /// # Errors
    /// If the batch is malformed. The list is then to be discarded.
    pub fn push(
        &mut self,
        (first, last): (i64, i64),
        types: &[i8],
        may_renew: bool,
    ) -> Result<(), AcknowledgeError> {
        let previous = self.0.last().map_or(-1, |it| it.last.0);
        if first <= previous || last < first || last == i64::MAX {
            return Err(AcknowledgeError::InvalidOffsets);
        }
        if types.len() != 1 && types.len() as u64 != last.abs_diff(first) + 1 {
            return Err(AcknowledgeError::InvalidTypes);
        }
        let mut next = Offset(first);
        for run in types.chunk_by(|a, b| a == b) {
            let kind = usize::try_from(run[0]).ok().and_then(|it| AcknowledgeType::ALL.get(it));
            let kind = *kind.ok_or(AcknowledgeError::InvalidTypes)?;
            if kind == AcknowledgeType::Renew && !may_renew {
                return Err(AcknowledgeError::UndeclaredRenewal);
            }
            let is_whole = run.len() == types.len();
            let last = if is_whole { Offset(last) } else { next.plus(run.len() as i64 - 1) };
            self.0.push(Acknowledgement { first: next, last, kind });
            next = last.plus(1);
        }
        Ok(())
    }

    /// The acknowledgements.
    pub fn as_slice(&self) -> &[Acknowledgement] {
        &self.0
    }
}
