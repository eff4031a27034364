//! The tagged fields by which nodes compare their wall clocks (decision 0085).
//!
//! Kafka and earlier releases ignore them, and send none. Times are milliseconds since 1970.

use base::wire::{UnknownTags, Writer};

use crate::extensions::{CLOCK_SKEWS_TAG, CLOCK_TAG};
use crate::tagged_field::{add, find};

/// The field of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReport {
    /// The sender's own wall clock.
    pub wall_ms: i64,
    /// Whether it agrees with the last majority that the sender knows of.
    pub is_confirmed: bool,
}

/// The field of a Fetch response, whose time is that of the request's arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockVerdict<T = i64> {
    /// The other nodes have not reported yet.
    Pending,
    /// No other node can report its clock.
    Alone,
    /// Most clocks agree on this time.
    Majority(T),
    /// No time has a majority. This is the earliest.
    Split(T),
}

/// A node whose clock disagrees with the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockSkew {
    /// Its id.
    pub node: i32,
    /// Negative if it is behind.
    pub ahead_ms: i64,
}

impl ClockReport {
    /// `None` if the field is absent or invalid.
    pub fn read(tags: &UnknownTags) -> Option<Self> {
        read_time(tags).map(|(code, wall_ms)| Self { wall_ms, is_confirmed: code == 1 })
    }

    /// Adds the field.
    pub fn write(self, tags: &mut UnknownTags) {
        write_time(tags, self.is_confirmed.into(), self.wall_ms);
    }
}

impl<T> ClockVerdict<T> {
    /// Converts its time.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> ClockVerdict<U> {
        match self {
            Self::Pending => ClockVerdict::Pending,
            Self::Alone => ClockVerdict::Alone,
            Self::Majority(time) => ClockVerdict::Majority(convert(time)),
            Self::Split(time) => ClockVerdict::Split(convert(time)),
        }
    }
}

impl ClockVerdict {
    /// A leader that sends no valid field does not compare clocks, so the node is alone.
    pub fn read(tags: &UnknownTags) -> Self {
        match read_time(tags) {
            Some((0, _)) => Self::Pending,
            Some((2, wall_ms)) => Self::Majority(wall_ms),
            Some((3, wall_ms)) => Self::Split(wall_ms),
            _ => Self::Alone,
        }
    }

    /// Adds the field.
    pub fn write(self, tags: &mut UnknownTags) {
        match self {
            Self::Pending => write_time(tags, 0, -1),
            Self::Alone => write_time(tags, 1, -1),
            Self::Majority(wall_ms) => write_time(tags, 2, wall_ms),
            Self::Split(wall_ms) => write_time(tags, 3, wall_ms),
        }
    }
}

impl ClockSkew {
    /// The complete entries of the field.
    pub fn read_all(tags: &UnknownTags) -> Vec<Self> {
        let Some(mut reader) = find(tags, CLOCK_SKEWS_TAG, 0) else { return Vec::new() };
        let next = || Some(Self { node: reader.i32().ok()?, ahead_ms: reader.i64().ok()? });
        std::iter::from_fn(next).collect()
    }

    /// Adds the field, unless it would be empty.
    pub fn write_all(skews: &[Self], tags: &mut UnknownTags) {
        if skews.is_empty() {
            return;
        }
        let mut writer = Writer::with_capacity(12 * skews.len());
        for skew in skews {
            writer.i32(skew.node);
            writer.i64(skew.ahead_ms);
        }
        add(tags, CLOCK_SKEWS_TAG, writer);
    }
}

fn read_time(tags: &UnknownTags) -> Option<(i8, i64)> {
    let mut reader = find(tags, CLOCK_TAG, 0)?;
    Some((reader.i8().ok()?, reader.i64().ok()?))
}

fn write_time(tags: &mut UnknownTags, code: i8, wall_ms: i64) {
    let mut writer = Writer::with_capacity(9);
    writer.i8(code);
    writer.i64(wall_ms);
    add(tags, CLOCK_TAG, writer);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged_field::assert_writes;

    #[test]
    fn a_clock_report_matches_its_stored_bytes() {
        for (is_confirmed, code) in [(false, 0), (true, 1)] {
            let report = ClockReport { wall_ms: 0x0102_0304_0506, is_confirmed };
            let stored =
                assert_writes(10_009, &[code, 0, 0, 1, 2, 3, 4, 5, 6], |it| report.write(it));
            assert_eq!(ClockReport::read(&stored), Some(report));
        }
    }

    #[test]
    fn a_clock_verdict_matches_its_stored_bytes() {
        let cases: [(ClockVerdict, [u8; 9]); 4] = [
            (ClockVerdict::Pending, [0, 255, 255, 255, 255, 255, 255, 255, 255]),
            (ClockVerdict::Alone, [1, 255, 255, 255, 255, 255, 255, 255, 255]),
            (ClockVerdict::Majority(0x0102), [2, 0, 0, 0, 0, 0, 0, 1, 2]),
            (ClockVerdict::Split(0x0304), [3, 0, 0, 0, 0, 0, 0, 3, 4]),
        ];
        for (verdict, bytes) in cases {
            let stored = assert_writes(10_009, &bytes, |it| verdict.write(it));
            assert_eq!(ClockVerdict::read(&stored), verdict);
        }
    }

    #[test]
    fn clock_skews_match_their_stored_bytes() {
        let skews = [ClockSkew { node: 1, ahead_ms: 0x0203 }, ClockSkew { node: 4, ahead_ms: -2 }];
        let entries: [[u8; 12]; 2] = [
            [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 2, 3],
            [0, 0, 0, 4, 255, 255, 255, 255, 255, 255, 255, 254],
        ];
        let stored =
            assert_writes(10_410, entries.as_flattened(), |it| ClockSkew::write_all(&skews, it));
        assert_eq!(ClockSkew::read_all(&stored), skews);
    }
}
