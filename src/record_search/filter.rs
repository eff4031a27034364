//! The rules by which `corelane consume` and the console find records (decision 0072).

use memchr::memmem::Finder;
use records::{BatchHeader, Record};

/// Producers choose timestamps, so they need not ascend. A partition is past the end time only
/// after this many consecutive later records, which must also have the next number of bytes.
const LATE_RECORDS_MIN: u64 = 100;
const LATE_BYTES_MIN: u64 = 1 << 20;
/// Added to the size of each of them, so that empty records also end a search.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// What a user searches for. A record must meet all criteria.
#[derive(Clone, Debug, Default)]
pub struct Criteria {
    /// The earliest timestamp, in milliseconds since 1970.
    pub from_ms: Option<i64>,
    /// The first timestamp that is too late.
    pub until_ms: Option<i64>,
    /// Whether a partition is read to its end, however many records are too late.
    pub is_unordered: bool,
    /// Text in the key.
    pub key: Option<String>,
    /// Text in the value.
    pub value: Option<String>,
    /// `NAME` or `NAME=TEXT`. The name must be equal.
    pub headers: Vec<String>,
    /// How the texts are compared.
    pub comparison: Comparison,
}

/// How a text is compared with a key, a value or the value of a header.
#[derive(Clone, Copy, Debug, Default)]
pub struct Comparison {
    /// Whether it must be the whole content.
    pub is_exact: bool,
    /// Whether both are converted to lower case first.
    pub ignores_case: bool,
}

/// Valid [`Criteria`]. The cost of a decision is linear in the size of the record.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    from_ms: Option<i64>,
    until_ms: Option<i64>,
    is_unordered: bool,
    key: Option<Pattern>,
    value: Option<Pattern>,
    headers: Vec<(String, Option<Pattern>)>,
}

/// The consecutive records of one partition that were too late.
#[derive(Clone, Copy, Debug, Default)]
pub struct LateRecords {
    count: u64,
    bytes: u64,
}

#[derive(Clone, Debug)]
struct Pattern {
    finder: Finder<'static>,
    comparison: Comparison,
}

impl Filter {
    /// An error is a message for the user.
    pub fn new(criteria: &Criteria) -> Result<Self, &'static str> {
        let &Criteria { from_ms, until_ms, is_unordered, comparison, .. } = criteria;
        if from_ms.zip(until_ms).is_some_and(|(from, until)| from >= until) {
            return Err("the end time must be later than the start time");
        }
        let pattern = |text: &str| Pattern::new(text, comparison);
        let headers = criteria.headers.iter().map(|header| {
            let split = header.split_once('=');
            match split.map_or((header.as_str(), None), |(name, text)| (name, Some(text))) {
                ("", _) => Err("a header filter must be NAME or NAME=TEXT"),
                (name, text) => Ok((name.to_owned(), text.map(pattern))),
            }
        });
        let [key, value] = [&criteria.key, &criteria.value].map(|it| it.as_deref().map(pattern));
        let headers = headers.collect::<Result<_, _>>()?;
        Ok(Self { from_ms, until_ms, is_unordered, key, value, headers })
    }

    /// Whether every record matches.
    pub fn is_empty(&self) -> bool {
        let has_text = self.key.is_some() || self.value.is_some() || !self.headers.is_empty();
        !has_text && self.from_ms.is_none() && self.until_ms.is_none()
    }

    /// The time at which a search can start.
    pub fn start_ms(&self) -> Option<i64> {
        self.from_ms
    }

    /// Whether the whole batch is too early, so that it need not be decompressed.
    pub fn skips(&self, batch: &BatchHeader, late: &mut LateRecords) -> bool {
        let is_early = self.from_ms.is_some_and(|from| batch.max_timestamp < from);
        if is_early {
            *late = LateRecords::default();
        }
        is_early
    }

    /// Call it for the records of a partition in order, with that partition's `late`.
    pub fn matches(&self, record: &Record<'_>, late: &mut LateRecords) -> bool {
        if self.until_ms.is_some_and(|until| record.timestamp >= until) {
            let sizes = [record.key, record.value].map(|it| it.map_or(0, <[u8]>::len));
            late.count += 1;
            late.bytes += (sizes[0] + sizes[1] + RECORD_OVERHEAD_BYTES) as u64;
            return false;
        }
        *late = LateRecords::default();
        let has_header = |(name, pattern): &(String, Option<Pattern>)| {
            let mut headers = record.headers;
            headers.any(|it| it.key == name.as_bytes() && allows(pattern.as_ref(), it.value))
        };
        self.from_ms.is_none_or(|from| record.timestamp >= from)
            && allows(self.key.as_ref(), record.key)
            && allows(self.value.as_ref(), record.value)
            && self.headers.iter().all(has_header)
    }

    /// Whether the rest of the partition is left unread.
    pub fn is_past_end(&self, late: LateRecords) -> bool {
        !self.is_unordered && late.count >= LATE_RECORDS_MIN && late.bytes >= LATE_BYTES_MIN
    }
}

/// Null matches no pattern.
fn allows(pattern: Option<&Pattern>, content: Option<&[u8]>) -> bool {
    pattern.is_none_or(|pattern| content.is_some_and(|content| pattern.is_in(content)))
}

impl Pattern {
    fn new(text: &str, comparison: Comparison) -> Self {
        let text = if comparison.ignores_case { lower_case(text.as_bytes()) } else { text.into() };
        Self { finder: Finder::new(&text).into_owned(), comparison }
    }

    fn is_in(&self, content: &[u8]) -> bool {
        let lowered = self.comparison.ignores_case.then(|| lower_case(content));
        let content = lowered.as_deref().unwrap_or(content);
        match self.comparison.is_exact {
            true => content == self.finder.needle(),
            false => self.finder.find(content).is_some(),
        }
    }
}

/// Keeps the bytes that are not UTF-8, so that text within binary data is found.
fn lower_case(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let mut lowered = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars().flat_map(char::to_lowercase) {
            lowered.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        lowered.extend_from_slice(chunk.invalid());
    }
    lowered
}

#[cfg(test)]
mod tests {
    use base::Offset;
    use records::{BatchBuilder, Compression, NewRecord, RecordHeader};

    use super::*;

    fn is_match(criteria: &Criteria, record: &NewRecord<'_>, late: &mut LateRecords) -> bool {
        let mut batch = BatchBuilder::new(Offset(0), Compression::None);
        batch.append(record);
        let mut reader = batch.build().records(usize::MAX).unwrap();
        Filter::new(criteria).unwrap().matches(&reader.next_record().unwrap().unwrap(), late)
    }

    #[test]
    fn a_record_must_meet_every_criterion() {
        let header = |key, value| RecordHeader { key, value };
        let headers = [header(b"h", Some(b"one")), header(b"h", Some(b"a=b")), header(b"n", None)];
        let value = Some(&b"\xff\x00 GR\xc3\x96SSE"[..]);
        let record = NewRecord { timestamp: 10, key: Some(b"Alice"), value, headers: &headers };
        for (words, expected) in [
            ("", true),
            ("key:lic value:GRÖ header:h=ne header:n from:10 until:11", true),
            ("key:lic value:other", false),
            ("key:alice", false),
            ("key:aLICE value:gröss ignore-case:", true),
            ("key:lic exact:", false),
            ("key:Alice header:h=a=b exact:", true),
            ("header:H ignore-case:", false),
            ("header:n=", false),
            ("header:h header:missing", false),
            ("from:11", false),
            ("until:10", false),
        ] {
            let mut criteria = Criteria::default();
            for (name, text) in words.split(' ').filter_map(|it| it.split_once(':')) {
                match name {
                    "key" => criteria.key = Some(text.to_owned()),
                    "value" => criteria.value = Some(text.to_owned()),
                    "header" => criteria.headers.push(text.to_owned()),
                    "from" => criteria.from_ms = text.parse().ok(),
                    "until" => criteria.until_ms = text.parse().ok(),
                    "exact" => criteria.comparison.is_exact = true,
                    _ => criteria.comparison.ignores_case = true,
                }
            }
            let found = is_match(&criteria, &record, &mut LateRecords::default());
            assert_eq!(found, expected, "{words}");
        }
    }

    #[test]
    fn only_a_long_run_of_late_records_ends_a_partition() {
        let mut criteria = Criteria { until_ms: Some(10), ..Criteria::default() };
        let (filter, mut late) = (Filter::new(&criteria).unwrap(), LateRecords::default());
        for (timestamp, count, size, is_past_end) in [
            (10, 99, 20_000, false),
            (9, 1, 0, false),
            (10, 100, 10_000, false),
            (99, 1, 50_000, true),
        ] {
            let value = vec![0; size];
            let record = NewRecord { timestamp, value: Some(&value), ..Default::default() };
            (0..count).for_each(|_| _ = is_match(&criteria, &record, &mut late));
            assert_eq!(filter.is_past_end(late), is_past_end, "{count} of {size} bytes");
        }
        criteria.is_unordered = true;
        assert!(!Filter::new(&criteria).unwrap().is_past_end(late));
    }
}
