//! The tagged field that carries Corelane's generated private fields.

use base::wire::{Message, UnknownTags, Writer};

use crate::PrivateEnvelope;
use crate::extensions::ENVELOPE_TAG;
use crate::tagged_field::{add, find};

/// The most array elements in an envelope.
const ELEMENTS_MAX: usize = 4_096;

impl PrivateEnvelope {
    /// `None` if the field is absent or invalid.
    pub fn find_in(tags: &UnknownTags) -> Option<Self> {
        Self::decode(&mut find(tags, ENVELOPE_TAG, ELEMENTS_MAX)?, 0).ok()
    }

    /// A message has at most one envelope.
    pub(crate) fn add_to(&self, tags: &mut UnknownTags) {
        debug_assert!(tags.get(ENVELOPE_TAG).is_none(), "the message has an envelope already");
        let mut writer = Writer::with_capacity(64);
        self.encode(&mut writer, 0);
        add(tags, ENVELOPE_TAG, writer);
    }

    /// Sets further fields of a message's envelope, which need not exist yet.
    pub fn update(tags: &mut UnknownTags, change: impl FnOnce(&mut Self)) {
        let mut envelope = Self::find_in(tags).unwrap_or_default();
        tags.0.retain(|(tag, _)| *tag != ENVELOPE_TAG);
        change(&mut envelope);
        envelope.add_to(tags);
    }
}
