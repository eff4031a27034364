//! Durations and sizes in options and config values. All commands read them in the same way.

use std::ops::RangeInclusive;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
const SIZE_HINT: &str = "expected a number of bytes, or a size such as 200MB or 1.5GiB";
/// The ends of the keys that count bytes, but do not say so.
const SIZE_KEY_ENDS: [&str; 6] = [
    "throttled.rate",
    "throttle.rate",
    "read.min.rate",
    "scrub.rate",
    "buffer.size",
    "receive.size",
];

/// A positive duration with its unit, such as `90s`, `1.5h` or `1h30m`.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let duration = duration_or_zero(text).ok().filter(|it| !it.is_zero());
    duration.ok_or("expected a positive duration, such as 30s or 5m")
}

/// A duration with its unit, which may be zero.
pub fn duration_or_zero(text: &str) -> Result<Duration, &'static str> {
    humantime::parse_duration(text).map_err(|_| "expected a duration, such as 30s or 5m")
}

/// A number of seconds or a duration, in seconds.
pub fn seconds(text: &str) -> Option<f64> {
    count_of(SECOND, text)
}

/// A number of milliseconds or a duration, in milliseconds.
pub fn millis(text: &str) -> Option<f64> {
    count_of(MILLISECOND, text)
}

/// A parser of [`seconds`] within the range. It rounds up to a whole number.
pub fn whole_seconds(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| whole(seconds(text), &range, "seconds, or a duration such as 2m")
}

/// A parser of [`millis`] within the range. It rounds up to a whole number.
pub fn whole_millis(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| whole(millis(text), &range, "milliseconds, or a duration such as 2s")
}

/// A parser of a size in bytes within the range.
pub fn bytes_in(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| whole(size(text).map(|it| it as f64), &range, "bytes, or a size such as 64KiB")
}

/// A positive size.
pub fn bytes(text: &str) -> Result<u64, &'static str> {
    size(text).filter(|it| *it > 0).ok_or(SIZE_HINT)
}

/// Replaces a duration or size in the value of a config or quota by the number that brokers expect.
/// The key names the unit. Any other value is left to the broker, which knows what is valid.
pub fn config_value(key: &str, value: &str) -> Result<String, &'static str> {
    let has_unit = value.starts_with(|it: char| it.is_ascii_digit())
        && value.ends_with(|it: char| it.is_ascii_alphabetic());
    let words = || key.split(['.', '_']);
    let unit = match words().next_back() {
        _ if !has_unit || key.starts_with(config::policy::KEY_PREFIX) => return Ok(value.into()),
        Some("ms") => MILLISECOND,
        Some("seconds") => SECOND,
        Some("minutes") => 60 * SECOND,
        Some("hours") => 3_600 * SECOND,
        // Java reads `1.5d` and `1.5f` as plain numbers.
        _ if value.ends_with(['d', 'D', 'f', 'F']) => return Ok(value.into()),
        _ if words().any(|it| matches!(it, "byte" | "bytes"))
            || SIZE_KEY_ENDS.iter().any(|it| key.ends_with(it)) =>
        {
            return size(value).map(|it| it.to_string()).ok_or(SIZE_HINT);
        }
        _ => return Ok(value.into()),
    };
    if value.ends_with('M') {
        return Err("the unit M is ambiguous; use m for minutes, or d for days");
    }
    let nanos = duration_or_zero(value)?.as_nanos();
    let is_whole = nanos.is_multiple_of(unit.as_nanos());
    let count = is_whole.then(|| (nanos / unit.as_nanos()).to_string());
    count.ok_or("the duration is not a whole number of this config's unit")
}

/// `kB`, `MB`, `GB` and `TB` are decimal, and `KiB` to `TiB` are binary. `Mb` and `M` are refused,
/// because other tools disagree on their meaning.
fn size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u64 = match unit {
        "" => return number.parse().ok(),
        "B" => return number.trim_end().parse().ok(),
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "TiB" => 1 << 40,
        _ => return None,
    };
    let bytes = (number.trim_end().parse::<f64>().ok()? * factor as f64).round();
    (0.0..1e18).contains(&bytes).then_some(bytes as u64)
}

fn count_of(unit: Duration, text: &str) -> Option<f64> {
    text.parse().ok().or_else(|| Some(duration_or_zero(text).ok()?.div_duration_f64(unit)))
}

fn whole(count: Option<f64>, range: &RangeInclusive<u32>, what: &str) -> Result<u32, String> {
    let count = count.map(f64::ceil).filter(|it| f64::from(*it as u32) == *it).map(|it| it as u32);
    let error = || format!("expected {} to {} {what}", range.start(), range.end());
    count.filter(|it| range.contains(it)).ok_or_else(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_positive_and_have_an_unambiguous_unit() {
        let sizes = ["7", "2MB", "2MiB", "1.5 GB", "1TiB"].map(bytes);
        assert_eq!(sizes, [7, 2_000_000, 2 << 20, 1_500_000_000, 1 << 40].map(Ok));
        for text in ["", "0", "-1", "-1MB", "MB", "1.5", "1,5GB", "5Mb", "5M", "99999999999GiB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_number_has_the_unit_of_its_option_and_a_duration_its_own() {
        assert_eq!(["90", "89500ms", "1m30s", "1.5m"].map(whole_seconds(1..=90)), [90; 4].map(Ok));
        assert_eq!(["2000", "2s", "0"].map(whole_millis(0..=2_000)), [2_000, 2_000, 0].map(Ok));
        for text in ["", "0", "-1", "91", "2m", "90001ms", "NaN", "1MB"] {
            assert!(whole_seconds(1..=90)(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_values_with_the_unit_of_their_key_are_converted() {
        for (key, value, expected) in [
            ("retention.ms", "7d", Some("604800000")),
            ("retention.ms", "-1", Some("-1")),
            ("retention.ms", "9223372036854775807", Some("9223372036854775807")),
            ("retention.ms", "1GiB", None),
            ("retention.ms", "7dd", None),
            ("log.retention.hours", "2d", Some("48")),
            ("log.retention.hours", "90m", None),
            ("segment.bytes", "1GiB", Some("1073741824")),
            ("segment.bytes", "1G", None),
            ("log.cleaner.io.max.bytes.per.second", "1MB", Some("1000000")),
            ("producer_byte_rate", "1MiB", Some("1048576")),
            ("log.cleaner.io.max.bytes.per.second", "1.0d", Some("1.0d")),
            ("corelane.balancer.throttle.rate", "1KiB", Some("1024")),
            ("retention.ms", "1M", None),
            ("ssl.key.password", "7d", Some("7d")),
            ("corelane.topic.policy.bytes", "7d", Some("7d")),
        ] {
            assert_eq!(config_value(key, value).ok().as_deref(), expected, "{key}={value}");
        }
    }
}
