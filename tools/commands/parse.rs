//! Parsers of argument values.

use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) use client::now_ms;
use client::units;

/// Smaller numbers are more likely seconds, years or dates than milliseconds before March 1973.
const EPOCH_MS_MIN: i64 = 100_000_000_000;

pub(crate) type Pair = (String, String);

pub(crate) fn pair(text: &str) -> Result<Pair, &'static str> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE"),
    }
}

/// A config, whose value may have a unit.
pub(crate) fn config(text: &str) -> Result<Pair, &'static str> {
    let (key, value) = pair(text)?;
    units::config_value(&key, &value).map(|value| (key, value))
}

/// A separator, in which `\t` is a tab.
pub(crate) fn separator(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("must not be empty") } else { Ok(text.replace("\\t", "\t")) }
}

/// Milliseconds since the Unix epoch, from RFC 3339, a UTC date, an age or milliseconds.
pub(crate) fn time(text: &str) -> Result<i64, &'static str> {
    time_at(text.trim(), now_ms()).ok_or(
        "expected a time with its zone (2026-01-31T08:00:00Z, 2026-01-31T09:00:00+01:00), \
         a UTC date (2026-01-31), an age (15m, 2h, 7d) or milliseconds since 1970",
    )
}

fn time_at(text: &str, now_ms: i64) -> Option<i64> {
    if let Ok(ms) = text.parse::<i64>() {
        return (ms >= EPOCH_MS_MIN).then_some(ms);
    }
    // ListOffsets gives negative timestamps other meanings.
    if let Ok(age) = units::duration_or_zero(text) {
        return Some((now_ms - i64::try_from(age.as_millis()).ok()?).max(0));
    }
    let utc = |text: String| epoch_ms(humantime::parse_rfc3339(&text.replace(' ', "T")).ok()?);
    if let Some(ms) = utc(text.to_owned()).or_else(|| utc(format!("{text}T00:00:00Z"))) {
        return Some(ms);
    }
    let (local, zone) = text.split_at(text.rfind(['+', '-'])?);
    let zone_ms = utc(format!("1970-01-01T{}:00Z", &zone[1..]))?;
    let local_ms = utc(format!("{local}Z"))?;
    Some(if zone.starts_with('+') { local_ms - zone_ms } else { local_ms + zone_ms }.max(0))
}

fn epoch_ms(time: SystemTime) -> Option<i64> {
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed_and_ambiguous_ones_are_rejected() {
        const MIDNIGHT: i64 = 1_767_225_600_000;
        let parse = |text| time_at(text, MIDNIGHT + 5_400_000);
        for text in [
            "2026-01-01",
            "2026-01-01T00:00:00Z",
            "2026-01-01 05:30:00+05:30",
            "2025-12-31T16:00:00.000-08:00",
            "1767225600000",
            "1h30m",
        ] {
            assert_eq!(parse(text), Some(MIDNIGHT), "{text}");
        }
        assert_eq!(parse("100y"), Some(0));
        for text in ["", "-1", "1767225600", "2026-01-01T00:00:00", "01/02/2026", "2026-02-30"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_pair_splits_at_its_first_equals_sign() {
        assert_eq!(pair("a=b=c,d"), Ok(("a".into(), "b=c,d".into())));
        assert!(pair("a").is_err() && pair("=b").is_err());
    }
}
