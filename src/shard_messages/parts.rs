//! The records of a read. Most are a single part, which needs no allocation.

use std::ops::Deref;

use io_api::Part;

/// A list of parts.
#[derive(Debug, Default)]
pub enum Parts {
    /// No records.
    #[default]
    None,
    /// One part.
    One(Part),
    /// Any number.
    Many(Vec<Part>),
}

impl Deref for Parts {
    type Target = [Part];

    #[inline]
    fn deref(&self) -> &[Part] {
        match self {
            Self::None => &[],
            Self::One(part) => std::slice::from_ref(part),
            Self::Many(parts) => parts,
        }
    }
}

impl From<Vec<Part>> for Parts {
    #[inline]
    fn from(parts: Vec<Part>) -> Self {
        if parts.is_empty() { Self::None } else { Self::Many(parts) }
    }
}

impl From<Parts> for Vec<Part> {
    fn from(parts: Parts) -> Self {
        match parts {
            Parts::None => Self::new(),
            Parts::One(part) => vec![part],
            Parts::Many(parts) => parts,
        }
    }
}
