//! The tagged field that carries Corelane's generated private fields.

use base::wire::{Message, UnknownTags, Writer};

use crate::PrivateEnvelope;
use crate::extensions::ENVELOPE_TAG;
use crate::tagged_field::{add, find};

/// The most array elements in an envelope.
const ELEMENTS_MAX: usize = 4_096;

impl PrivateEnvelope {
    /// `None` if the field is absent or invalid.
    pub(crate) fn find_in(tags: &UnknownTags) -> Option<Self> {
        Self::decode(&mut find(tags, ENVELOPE_TAG, ELEMENTS_MAX)?, 0).ok()
    }

    /// A message has at most one envelope.
    pub(crate) fn add_to(&self, tags: &mut UnknownTags) {
        debug_assert!(tags.get(ENVELOPE_TAG).is_none(), "the message has an envelope already");
        let mut writer = Writer::with_capacity(64);
        self.encode(&mut writer, 0);
        add(tags, ENVELOPE_TAG, writer);
    }
}
