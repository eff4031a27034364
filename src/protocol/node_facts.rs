//! What a broker says about itself that Kafka's messages have no field for.

use base::wire::UnknownTags;

use crate::{PrivateEnvelope, Str};

/// In a heartbeat, the topic defaults of the broker's properties file as they are to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDefaults(pub Str);

/// In a DescribeLogDirs response, the broker's release. The request has an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Release(pub Str);

impl TopicDefaults {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        PrivateEnvelope::find_in(tags)?.topic_defaults.map(Self)
    }

    /// Adds the field to a message.
    pub fn write(self, tags: &mut UnknownTags) {
        PrivateEnvelope::update(tags, |it| it.topic_defaults = Some(self.0));
    }
}

impl Release {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        PrivateEnvelope::find_in(tags)?.release.map(Self)
    }

    /// Adds the field to a message.
    pub fn write(self, tags: &mut UnknownTags) {
        PrivateEnvelope::update(tags, |it| it.release = Some(self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged_field::assert_writes;

    #[test]
    fn both_fields_match_their_stored_bytes() {
        let defaults = TopicDefaults("a".into());
        let stored = assert_writes(10_011, &[1, 4, 2, 2, b'a'], |it| defaults.clone().write(it));
        assert_eq!((TopicDefaults::read(&stored), Release::read(&stored)), (Some(defaults), None));
        let stored = assert_writes(10_011, &[1, 5, 1, 1], |it| Release::default().write(it));
        assert_eq!(Release::read(&stored), Some(Release::default()));
    }
}
