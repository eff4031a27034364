//! `share.auto.offset.reset`.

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

/// A duration that is not negative, of days, hours, minutes and seconds, in this order
/// (`java.time.Duration.parse`).
fn duration_ms(text: &str) -> Option<i64> {
    let upper = text.to_ascii_uppercase();
    let rest = upper.strip_prefix('P').filter(|it| !it.is_empty() && !it.ends_with('T'))?;
    let (days, time) = rest.split_once('T').unwrap_or((rest, ""));
    let time = sum_ms(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)])?;
    Some(sum_ms(days, &[('D', 86_400_000)])?.saturating_add(time))
}

fn sum_ms(mut text: &str, units: &[(char, i64)]) -> Option<i64> {
    let mut sum = 0_i64;
    for &(unit, unit_ms) in units {
        let Some((number, rest)) = text.split_once(unit) else { continue };
        let parts = number.split_once('.').filter(|_| unit == 'S');
        let (whole, fraction) = parts.unwrap_or((number, ""));
        if whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let whole_ms = whole.parse().unwrap_or(i64::MAX).saturating_mul(unit_ms);
        sum =
            sum.saturating_add(whole_ms).saturating_add(format!("{fraction:0<3.3}").parse().ok()?);
        text = rest;
    }
    text.is_empty().then_some(sum)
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
            ("P99999999999999999999D", i64::MAX),
        ] {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        for text in ["", "P", "PT", "1D", "PTS", "P1H", "PT1S1H", "PT1.5H", "P1DT", "PT-1S"] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
