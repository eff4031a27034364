//! What a broker says about itself that Kafka's messages have no field for.

use base::wire::UnknownTags;

use crate::private_envelope::LastUseData;
use crate::{PrivateEnvelope, Str};

/// In a heartbeat, the topic defaults of the broker's properties file as they are to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDefaults(pub Str);

/// In a DescribeLogDirs response, the broker's release. The request has an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Release(pub Str);

/// In a topic of a DescribeLogDirs response, when it was last used. The request has an empty one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastUse {
    /// The time since a client wrote to it, or since the timestamp of its newest record.
    pub since_write_ms: Option<u64>,
    /// The time since a client fetched from it.
    pub since_read_ms: Option<u64>,
    /// For how long those of its logs that have no records have been empty, at least.
    pub empty_ms: Option<u64>,
    /// For how long the broker has had all of its logs open. None if it has none.
    pub watched_ms: Option<u64>,
}

impl LastUse {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        let data = PrivateEnvelope::find_in(tags)?.last_use?;
        Some(Self {
            since_write_ms: data.since_write_ms.try_into().ok(),
            since_read_ms: data.since_read_ms.try_into().ok(),
            empty_ms: data.empty_ms.try_into().ok(),
            watched_ms: data.watched_ms.try_into().ok(),
        })
    }

    /// Adds the field to a message.
    pub fn write(self, tags: &mut UnknownTags) {
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let data = LastUseData {
            since_write_ms: self.since_write_ms.map_or(-1, signed),
            since_read_ms: self.since_read_ms.map_or(-1, signed),
            empty_ms: self.empty_ms.map_or(-1, signed),
            watched_ms: self.watched_ms.map_or(-1, signed),
            ..Default::default()
        };
        PrivateEnvelope::update(tags, |it| it.last_use = Some(data));
    }
}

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
    fn the_fields_match_their_stored_bytes() {
        let defaults = TopicDefaults("a".into());
        let stored = assert_writes(10_011, &[1, 4, 2, 2, b'a'], |it| defaults.clone().write(it));
        assert_eq!((TopicDefaults::read(&stored), Release::read(&stored)), (Some(defaults), None));
        let stored = assert_writes(10_011, &[1, 5, 1, 1], |it| Release::default().write(it));
        assert_eq!(Release::read(&stored), Some(Release::default()));
        let used = LastUse {
            since_write_ms: Some(2),
            since_read_ms: None,
            empty_ms: Some(4),
            watched_ms: Some(3),
        };
        let counts = [2, -1, 4, 3].map(i64::to_be_bytes).concat();
        let bytes = [&[1, 6, 34, 1], &counts[..], &[0]].concat();
        assert_eq!(LastUse::read(&assert_writes(10_011, &bytes, |it| used.write(it))), Some(used));
    }
}
