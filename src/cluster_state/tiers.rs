//! The two tiers of a partition.

/// A tiered partition on its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tiers {
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The offset after the last copied one, if any is known.
    pub remote_end: Option<i64>,
    /// Kafka does not report this.
    pub status: Option<CopyStatus>,
}

/// What a leader adds to a tiered partition in DescribeLogDirs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyStatus {
    /// The original size of the remote segments.
    pub remote_bytes: u64,
    /// Their number.
    pub remote_segments: u64,
    /// The size of the closed segments that are not copied.
    pub lag_bytes: u64,
    /// Their number.
    pub lag_segments: u64,
    /// The name of the cause of that lag.
    pub cause: Option<String>,
    /// The message of the last failure.
    pub error: Option<String>,
}

impl CopyStatus {
    /// A response can repeat one message for thousands of partitions.
    const ERROR_BYTES_MAX: usize = 400;

    /// The fields as lines of text. Later versions may add lines.
    pub fn encode(&self) -> String {
        let Self { remote_bytes, remote_segments, lag_bytes, lag_segments, .. } = self;
        let [cause, error] = [&self.cause, &self.error].map(|it| it.as_deref().unwrap_or(""));
        let error = error[..error.floor_char_boundary(Self::ERROR_BYTES_MAX)].replace('\n', " ");
        format!("{remote_bytes}\n{remote_segments}\n{lag_bytes}\n{lag_segments}\n{cause}\n{error}")
    }

    /// None if the field is malformed.
    pub fn decode(field: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(field).ok()?.split('\n');
        let text = |line: &str| (!line.is_empty()).then(|| line.to_owned());
        Some(Self {
            remote_bytes: lines.next()?.parse().ok()?,
            remote_segments: lines.next()?.parse().ok()?,
            lag_bytes: lines.next()?.parse().ok()?,
            lag_segments: lines.next()?.parse().ok()?,
            cause: text(lines.next()?),
            error: text(lines.next()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_status_matches_its_stored_bytes() {
        for (cause, error, stored) in [
            (None, None, "10\n2\n30\n4\n\n"),
            (Some("cause"), Some("an error"), "10\n2\n30\n4\ncause\nan error"),
        ] {
            let status = CopyStatus {
                remote_bytes: 10,
                remote_segments: 2,
                lag_bytes: 30,
                lag_segments: 4,
                cause: cause.map(str::to_owned),
                error: error.map(str::to_owned),
            };
            assert_eq!(status.encode(), stored);
            assert_eq!(CopyStatus::decode(stored.as_bytes()), Some(status));
        }
    }
}
