//! Reads a segment's file batch by batch, in bounded steps.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use crc_fast::Digest;
use io_api::{FileRef, IoResult, Tunable, Tuning};
use records::{BatchHeader, HEADER_BYTES, LEGACY_HEADER_BYTES, MAGIC};

use crate::procedure::Files;

/// The size of a read that validates CRCs.
const CHECKING_READ_BYTES: Tunable = Tunable::new("checking read", 50, 1 << 20);
/// The size of a read that needs only headers.
const HEADERS_READ_BYTES: Tunable = Tunable::new("headers read", 20, 64 << 10);
/// The largest control batch body that is buffered. A transaction marker has under 30 bytes.
const MARKER_BYTES_MAX: u64 = 1 << 10;
/// The offset and the length of a batch, which that length does not count.
const PREFIX_BYTES: u64 = 12;

/// Why the bytes at a position are not a valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invalid {
    /// The file ends before the batch does.
    Torn,
    /// A field or the CRC is wrong.
    Corrupt,
}

/// A walk over the batches of a file that has `end` bytes.
#[derive(Debug)]
pub(crate) struct Scanner {
    /// The position of the current batch.
    position: u64,
    /// The position of the next read.
    wanted: u64,
    end: u64,
    checks_crc: bool,
    read_bytes: u32,
    /// The incomplete header at `position`.
    partial: Vec<u8>,
    body: Option<Body>,
}

#[derive(Debug)]
struct Body {
    header: BatchHeader,
    /// Bytes of the batch that were not seen yet.
    remaining: u64,
    digest: Option<Digest>,
    /// The body so far, if the batch may be a transaction marker.
    marker: Option<BytesMut>,
    /// Set if its length exceeds the file: the higher ends that it could have without one bit of
    /// that length, last first. A valid CRC at such an end distinguishes damage from a torn write.
    other_ends: Option<Vec<u64>>,
}

impl Scanner {
    /// Walks from the batch at `position` to the end, checking each CRC.
    pub(crate) fn checking(position: u64, end: u64, tuning: Tuning) -> Self {
        Self::new(position, end, true, CHECKING_READ_BYTES.get(tuning))
    }

    /// Walks from the batch at `position` to the end, reading little but the headers.
    pub(crate) fn headers(position: u64, end: u64, tuning: Tuning) -> Self {
        Self::new(position, end, false, HEADERS_READ_BYTES.get(tuning))
    }

    fn new(position: u64, end: u64, checks_crc: bool, read_bytes: u32) -> Self {
        let partial = Vec::with_capacity(HEADER_BYTES);
        Self { position, wanted: position, end, checks_crc, read_bytes, partial, body: None }
    }

    /// The position after the last complete batch.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The position and length of the next read. `None` at the end; see [`Scanner::finish`].
    pub(crate) fn next_read(&self) -> Option<(u64, u32)> {
        let left = self.end.checked_sub(self.wanted).filter(|left| *left > 0)?;
        let most = self.read_bytes;
        Some((self.wanted, u32::try_from(left).map_or(most, |left| left.min(most))))
    }

    /// Takes the bytes of [`Scanner::next_read`]. Calls `take` with the position and header of each
    /// complete batch, and with its body if it may be a transaction marker. An error describes the
    /// batch at [`Scanner::position`].
    pub(crate) fn feed(
        &mut self,
        mut bytes: &[u8],
        mut take: impl FnMut(u64, &BatchHeader, Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Invalid> {
        while !bytes.is_empty() {
            let Some(body) = &mut self.body else {
                // A legacy message can be shorter than a batch header.
                let is_short = self.partial.len() < LEGACY_HEADER_BYTES;
                let whole = if is_short { LEGACY_HEADER_BYTES } else { HEADER_BYTES };
                let missing = whole - self.partial.len();
                let (head, rest) = bytes.split_at(missing.min(bytes.len()));
                self.partial.extend_from_slice(head);
                self.wanted += head.len() as u64;
                bytes = rest;
                if let Some(header) = BatchHeader::stored(&self.partial) {
                    self.body = Some(self.begin(header)?);
                    self.partial.clear();
                    if self.ends_batch(&mut take)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                continue;
            };
            let seen = usize::try_from(body.remaining).map_or(bytes.len(), |n| n.min(bytes.len()));
            let (part, rest) = bytes.split_at(seen);
            if let Some(digest) = &mut body.digest {
                digest.update(part);
            }
            if let Some(marker) = &mut body.marker {
                marker.extend_from_slice(part);
            }
            body.remaining -= seen as u64;
            self.wanted += seen as u64;
            bytes = rest;
            if self.ends_batch(&mut take)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        if let Some(body) = &mut self.body
            && body.digest.is_none()
            && body.marker.is_none()
        {
            // Only headers matter: the rest of this body is not read at all.
            self.wanted += std::mem::take(&mut body.remaining);
            return self.ends_batch(&mut take);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Reads `file` to the end or to an invalid batch, and calls `take` like [`Scanner::feed`].
    pub(crate) async fn read_all(
        &mut self,
        files: &Files,
        file: &FileRef,
        mut take: impl FnMut(&BatchHeader, Bytes),
    ) -> IoResult<Result<(), Invalid>> {
        while let Some((position, length)) = self.next_read() {
            let bytes = files.read(file, position, length).await?;
            let fed = self.feed(&bytes, |_, header, records| {
                take(header, records);
                ControlFlow::Continue(())
            });
            if let Err(invalid) = fed {
                return Ok(Err(invalid));
            }
        }
        Ok(Ok(()))
    }

    /// After the last read, checks that the file ends at a batch boundary.
    pub(crate) fn finish(&self) -> Result<(), Invalid> {
        let between = self.body.is_none() && self.partial.is_empty() && self.position == self.end;
        if between { Ok(()) } else { Err(Invalid::Torn) }
    }

    /// Validates a complete header.
    fn begin(&self, header: BatchHeader) -> Result<Body, Invalid> {
        let (whole, seen) = (header.batch_bytes().ok_or(Invalid::Corrupt)?, self.partial.len());
        let plausible = whole >= seen
            && (0..=MAGIC).contains(&header.magic)
            && header.base_offset.0 >= 0
            && header.last_offset_delta >= 0
            && header.base_offset.0.checked_add(i64::from(header.last_offset_delta) + 1).is_some();
        if !plausible {
            return Err(Invalid::Corrupt);
        }
        if whole as u64 > self.end - self.position {
            return self.begin_overlong(header, whole as u64);
        }
        let digest = self.checks_crc.then(|| header.digest(&self.partial));
        let remaining = (whole - seen) as u64;
        let ends = header.is_control() && header.has_producer_id();
        let marker = (ends && remaining <= MARKER_BYTES_MAX).then(BytesMut::new);
        Ok(Body { header, remaining, digest, marker, other_ends: None })
    }

    #[cold]
    fn begin_overlong(&self, header: BatchHeader, whole: u64) -> Result<Body, Invalid> {
        let bits = (0..31).map(|it| 1 << it).filter(|bit| (whole - PREFIX_BYTES) & bit != 0);
        let ends = bits.map(|bit| self.position + whole - bit);
        let mut ends = Vec::from_iter(ends.filter(|end| (self.wanted..=self.end).contains(end)));
        let first = ends.pop().filter(|_| self.checks_crc).ok_or(Invalid::Torn)?;
        let (remaining, digest) = (first - self.wanted, Some(header.digest(&self.partial)));
        Ok(Body { header, remaining, digest, marker: None, other_ends: Some(ends) })
    }

    fn ends_batch(
        &mut self,
        take: &mut impl FnMut(u64, &BatchHeader, Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Invalid> {
        let Some(mut body) = self.body.take_if(|body| body.remaining == 0) else {
            return Ok(ControlFlow::Continue(()));
        };
        let is_right = |digest: &Digest| digest.finalize() == u64::from(body.header.crc);
        match (body.digest.as_ref().is_none_or(is_right), &mut body.other_ends) {
            (true, None) => {}
            (false, Some(ends)) => {
                body.remaining = ends.pop().ok_or(Invalid::Torn)? - self.wanted;
                self.body = Some(body);
                return Ok(ControlFlow::Continue(()));
            }
            (true, Some(_)) | (false, None) => return Err(Invalid::Corrupt),
        }
        let begins = self.position;
        self.position = self.wanted;
        let marker = body.marker.map(BytesMut::freeze).unwrap_or_default();
        Ok(take(begins, &body.header, marker))
    }
}
