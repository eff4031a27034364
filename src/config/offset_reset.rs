//! `share.auto.offset.reset`.

use jiff::SpanRelativeTo;
use jiff::fmt::temporal::SpanParser;

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the high watermark.
    Latest,
    /// At the first record that is at most this old.
    ByDuration {
        /// In milliseconds.
        ms: i64,
    },
}

impl OffsetReset {
    /// Reads `earliest`, `latest`, or `by_duration:` and an ISO 8601 duration.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => Some(Self::ByDuration { ms: duration_ms(text.strip_prefix("by_duration:")?)? }),
        }
    }
}

/// A duration that is not negative, and that `java.time.Duration.parse` also accepts, because a
/// Kafka node may have to read it. Java has no unit above days, and only seconds have fractions.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let before_time = text.split('T').next()?;
    let has_other_fraction = text.contains(['.', ',']) && !text.ends_with('S');
    if before_time.contains(['-', 'Y', 'M', 'W']) || has_other_fraction {
        return None;
    }
    let span = SpanParser::new().parse_span(&text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_iso_8601() {
        for (text, ms) in [
            ("P1D", 86_400_000),
            ("PT1H", 3_600_000),
            ("pt5m", 300_000),
            ("P1DT2H3M4.5S", 93_784_500),
            ("PT0.0129S", 12),
            ("PT0S", 0),
            ("PT1,5S", 1_500),
            ("P365000D", 31_536_000_000_000),
        ] {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        let malformed = ["", "P", "PT", "1D", "PTS", "P1H", "PT1S1H", "P1DT", "PT-1S"];
        for text in malformed.into_iter().chain(["PT1.5H", "P1W", "P0M1D", "P1Y", "-PT1S"]) {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
