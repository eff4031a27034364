//! Copies, reads, lists and deletes segments. Every call blocks.

use std::io::Read;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use base::{Burst, Duration, Instant, Map, SharedRate, TopicId};
use bytes::Bytes;
use io_api::{
    RemoteError, RemoteErrorKind, RemoteIndex, RemoteOperation, RemoteOutcome, RemoteResult,
    RemoteSegment, SegmentDescription, SegmentUpload,
};
use remote_format::names::{self, INDEXES, LOG, MANIFEST};
use remote_format::{ChunkIndex, CustomMetadata, Manifest};

use crate::backend::{Backend, Content, corrupt, unavailable};
use crate::directory::Directory;
use crate::encoder::{ChunkedLog, Gate, Indexes, PlainLog};
use crate::encryption::KeyRing;
use crate::opened::{Download, Opened, OpenedCache};
use crate::settings::{Compression, Provider, StoreSettings};
use crate::{cloud, source};

/// The byte of a batch header that has the codec, and the codec's bits.
const CODEC_POSITION: usize = 22;
const CODEC_MASK: u8 = 0x07;
/// How many names of a directory [`Store::inspect`] needs to find a segment.
const SAMPLE_NAMES: usize = 100;
/// No object has this key, so reading it shows only whether that is permitted.
const ABSENT_KEY: &str = "corelane-check";

/// The download of a manifest, whose result concurrent readers share.
type Load = Arc<OnceLock<RemoteResult<Arc<Opened>>>>;

/// The segments under one key prefix of a bucket or directory.
#[derive(derive_more::Debug)]
#[debug("Store({})", self.location())]
pub struct Store {
    settings: StoreSettings,
    backend: Box<dyn Backend>,
    keys: KeyRing,
    cache: Mutex<OpenedCache>,
    loads: Mutex<Map<RemoteSegment, Load>>,
    /// `upload.rate.limit.bytes.per.second`, in the time since `opened_at`.
    upload_rate: SharedRate,
    opened_at: std::time::Instant,
}

/// What a manifest says about its segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSegment {
    /// The size of the log.
    pub size: u64,
    /// Reads of whole chunks download nothing twice.
    pub chunk_size: u32,
    /// Whether a transaction was aborted in it.
    pub has_transaction_index: bool,
    /// None if the manifest lacks it.
    pub description: Option<SegmentDescription>,
}

/// How much [`Store::inspect`] could verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inspection {
    /// The credentials may read objects, but not list them. Only a restore needs that.
    ListingDenied,
    /// The store was listed, and no segment was found.
    Listed,
    /// An index of one segment was read and decrypted.
    SegmentRead,
}

/// The keys of a segment's objects, without their suffixes.
#[derive(PartialEq)]
struct Place {
    prefix: String,
    stem: String,
}

impl Store {
    /// Loads keys and credentials from local files. It sends no request, so a node can start while
    /// its store is down.
    ///
    /// # Errors
    /// The message names the setting that is invalid.
    pub fn open(settings: &StoreSettings) -> Result<Self, String> {
        let options = &settings.options;
        let upload_rate = SharedRate::new(Burst::Saved(Duration::ZERO));
        upload_rate.set_rate(Instant::ZERO, settings.upload_rate_max.map(|it| it as f64));
        let backend: Box<dyn Backend> = match settings.provider {
            Provider::Directory => Box::new(Directory::open(options)?),
            provider => Box::new(cloud::open(provider, options)?),
        };
        Ok(Self {
            settings: settings.clone(),
            backend,
            keys: KeyRing::load(options)?,
            cache: Mutex::default(),
            loads: Mutex::default(),
            upload_rate,
            opened_at: std::time::Instant::now(),
        })
    }

    /// The bucket or directory and the key prefix, for messages.
    pub fn location(&self) -> String {
        self.backend.location() + self.settings.shown(self.settings.key_prefix())
    }

    /// The settings that it was opened with.
    pub fn settings(&self) -> &StoreSettings {
        &self.settings
    }

    /// Tries the credentials, the bucket and the encryption keys, and changes nothing.
    pub fn inspect(&self) -> RemoteResult<Inspection> {
        let root = self.place(String::new());
        if !self.backend.probe(&root.prefix).map_err(|it| self.explain("use", &root, "", it))? {
            return match self.backend.get(&format!("{}{ABSENT_KEY}", root.prefix), None) {
                Err(error) if error.kind != RemoteErrorKind::NotFound => {
                    let mut error = self.explain("list or read", &root, "", error);
                    let hint = "on S3, the credentials also need s3:ListBucket";
                    error.message = format!("{}; {hint}", error.message);
                    Err(error)
                }
                _ => Ok(Inspection::ListingDenied),
            };
        }
        let topics = self.list("", SAMPLE_NAMES)?;
        for topic in topics.iter().filter(|it| names::parse_topic_directory(it).is_some()) {
            let Some(segment) = self.segments_in(topic, SAMPLE_NAMES)?.pop() else { continue };
            match self.read_index(&segment, RemoteIndex::LeaderEpoch) {
                // A running broker has deleted it.
                Err(error) if error.kind == RemoteErrorKind::NotFound => {}
                result => return result.map(|_| Inspection::SegmentRead),
            }
        }
        Ok(Inspection::Listed)
    }

    /// The topics that have objects, in order of name.
    pub fn topics(&self) -> RemoteResult<Vec<(String, TopicId)>> {
        let directories = self.list("", usize::MAX)?;
        let topics = directories.iter().filter_map(|it| names::parse_topic_directory(it));
        let mut topics: Vec<_> = topics.map(|(name, id)| (name.to_owned(), id)).collect();
        topics.sort_unstable();
        Ok(topics)
    }

    /// A topic's segments that have a manifest, in order of partition and offset.
    pub fn segments(&self, topic: &str, id: TopicId) -> RemoteResult<Vec<RemoteSegment>> {
        self.segments_in(&names::topic_directory(topic, id), usize::MAX)
    }

    /// Reads a segment's manifest.
    pub fn describe(&self, segment: &RemoteSegment) -> RemoteResult<StoredSegment> {
        let manifest = &self.opened(segment)?.manifest;
        Ok(StoredSegment {
            size: manifest.chunks.size().into(),
            chunk_size: manifest.chunks.chunk_size(),
            has_transaction_index: manifest.has_transaction_index(),
            description: manifest.description.clone(),
        })
    }

    /// See [`RemoteOperation::Read`].
    pub fn read(&self, segment: &RemoteSegment, position: u64, length: u32) -> RemoteResult<Bytes> {
        let end = position.saturating_add(length.into());
        self.decode(segment, LOG, |opened, download| opened.read_log(position..end, download))
    }

    /// See [`RemoteOperation::ReadIndex`].
    pub fn read_index(&self, segment: &RemoteSegment, index: RemoteIndex) -> RemoteResult<Bytes> {
        self.decode(segment, INDEXES, |opened, download| opened.read_index(index, download))
    }

    /// See [`RemoteOperation::Copy`]. Returns the custom metadata.
    pub fn upload(
        &self,
        segment: &RemoteSegment,
        upload: &SegmentUpload,
    ) -> RemoteResult<Option<Bytes>> {
        self.upload_from(segment, upload, upload.log.len() as u64, &mut source::open(&upload.log)?)
    }

    /// [`Self::upload`] with `size` bytes of `log` in place of [`SegmentUpload::log`].
    pub fn upload_from(
        &self,
        segment: &RemoteSegment,
        upload: &SegmentUpload,
        size: u64,
        log: &mut dyn Read,
    ) -> RemoteResult<Option<Bytes>> {
        self.copy(segment, upload, size, log, &|_| Ok(()))
    }

    /// See [`RemoteOperation::Delete`]. Whatever the custom metadata says, it removes nothing
    /// outside the configured prefix.
    pub fn delete(&self, segment: &RemoteSegment) -> RemoteResult<()> {
        let place = self.place(names::stem(segment));
        // The manifest goes first, so that a listing finds only complete segments.
        let result = [MANIFEST, INDEXES, LOG].into_iter().try_for_each(|suffix| {
            self.with_key("delete", &place, suffix, |key| self.backend.delete(key))
        });
        self.cache().remove(segment);
        result
    }

    pub(crate) fn perform(
        &self,
        segment: &RemoteSegment,
        operation: &RemoteOperation,
        proceed: Gate<'_>,
    ) -> RemoteResult<RemoteOutcome> {
        Ok(match operation {
            RemoteOperation::Copy(upload) => {
                let (size, log) = (upload.log.len() as u64, &mut source::open(&upload.log)?);
                let custom_metadata = self.copy(segment, upload, size, log, proceed)?;
                RemoteOutcome::Copied { custom_metadata }
            }
            RemoteOperation::Open => {
                let manifest = &self.opened(segment)?.manifest;
                let (size, chunk_size) = (manifest.chunks.size(), manifest.chunks.chunk_size());
                RemoteOutcome::Opened {
                    size: size.into(),
                    chunk_size,
                    is_plain: manifest.is_plain(),
                }
            }
            RemoteOperation::ReadIndex(it) => RemoteOutcome::Read(self.read_index(segment, *it)?),
            RemoteOperation::Read { position, length } => {
                RemoteOutcome::Read(self.read(segment, *position, *length)?)
            }
            RemoteOperation::Delete => self.delete(segment).map(|()| RemoteOutcome::Deleted)?,
        })
    }

    fn copy(
        &self,
        segment: &RemoteSegment,
        upload: &SegmentUpload,
        size: u64,
        log: &mut dyn Read,
        proceed: Gate<'_>,
    ) -> RemoteResult<Option<Bytes>> {
        let place = self.place(names::stem(segment));
        let put = |suffix, content: &mut dyn Content| {
            proceed(0)?;
            self.with_key("write", &place, suffix, |key| self.backend.put(key, content))
        };
        let (key, encryption) = self.keys.generate()?.unzip();
        let mut chunks = u32::try_from(size)
            .ok()
            .and_then(|size| ChunkIndex::fixed(size, self.settings.chunk_size, key.is_some()))
            .ok_or_else(|| unavailable("a remote segment must be smaller than 2 GiB"))?;
        // The indexes are read first. If the log is intact afterwards, they are those of this log.
        let indexes = Indexes::encode(upload, key.as_ref())?;
        let mut header = vec![0; (size as usize).min(CODEC_POSITION + 1)];
        log.read_exact(&mut header).map_err(source::error)?;
        let compresses = header.get(CODEC_POSITION).is_some_and(|it| self.compresses(*it));
        let gate = |bytes| {
            let now = Instant::ZERO + self.opened_at.elapsed();
            std::thread::sleep(self.upload_rate.reserve(now, bytes));
            proceed(bytes)
        };
        let reader = &mut header.as_slice().chain(log);
        let mut log =
            PlainLog { reader, left: size as usize, gate: &gate, check: upload.check.as_deref() };
        if compresses || key.is_some() {
            let mut log = ChunkedLog::new(log, chunks, key.as_ref(), compresses)?;
            put(LOG, &mut log)?;
            chunks = log.finish()?;
        } else {
            put(LOG, &mut log)?;
        }
        put(INDEXES, &mut indexes.bytes.as_slice())?;
        let stored_bytes = chunks.last_stored().end + indexes.bytes.len() as u64;
        let description = Some(upload.description.clone());
        let manifest = Manifest { chunks, indexes: indexes.places, encryption, description };
        let manifest = manifest.encode(segment);
        put(MANIFEST, &mut manifest.as_slice())?;
        self.cache().remove(segment);
        Ok(self.settings.custom_metadata(place.stem, stored_bytes + manifest.len() as u64).encode())
    }

    fn compresses(&self, first_attributes: u8) -> bool {
        match self.settings.compression {
            Compression::Never => false,
            Compression::Always => true,
            Compression::Heuristic => first_attributes & CODEC_MASK == 0,
        }
    }

    fn decode(
        &self,
        segment: &RemoteSegment,
        suffix: &str,
        decode: impl FnOnce(&Opened, Download<'_>) -> RemoteResult<Bytes>,
    ) -> RemoteResult<Bytes> {
        let (opened, place) = (self.opened(segment)?, self.recorded_place(segment)?);
        let result = self.with_key("read", &place, suffix, |key| {
            decode(&opened, &|range: Range<u64>| {
                let bytes = self.backend.get(key, Some(range.clone()))?;
                let is_whole = bytes.len() as u64 == range.end - range.start;
                is_whole.then_some(bytes).ok_or_else(|| corrupt("shorter than its manifest says"))
            })
        });
        // The operator may repair the manifest.
        result.inspect_err(|_| self.cache().remove(segment))
    }

    fn opened(&self, segment: &RemoteSegment) -> RemoteResult<Arc<Opened>> {
        if let Some(opened) = self.cache().get(segment) {
            return Ok(opened);
        }
        let loads = || self.loads.lock().expect("not poisoned");
        let load = Arc::clone(loads().entry(segment.clone()).or_default());
        let run = || {
            let result = self.find_manifest(segment);
            loads().remove(segment);
            result
        };
        load.get_or_init(run).clone()
    }

    fn find_manifest(&self, segment: &RemoteSegment) -> RemoteResult<Arc<Opened>> {
        let recorded = self.recorded_place(segment)?;
        let configured = self.place(names::stem(segment));
        let opened = match self.load(&recorded) {
            // The plugin looks for manifests only there.
            Err(error) if error.kind == RemoteErrorKind::NotFound && configured != recorded => {
                self.load(&configured)?
            }
            result => result?,
        };
        self.cache().insert(segment, Arc::clone(&opened));
        Ok(opened)
    }

    fn load(&self, place: &Place) -> RemoteResult<Arc<Opened>> {
        self.with_key("read", place, MANIFEST, |key| {
            let manifest = Manifest::decode(&self.backend.get(key, None)?)
                .map_err(|part| corrupt(format!("invalid {part}")))?;
            let key = manifest.encryption.as_ref().map(|it| self.keys.recover(it)).transpose()?;
            Ok(Arc::new(Opened { manifest, key }))
        })
    }

    fn segments_in(&self, topic: &str, enough: usize) -> RemoteResult<Vec<RemoteSegment>> {
        let mut segments = Vec::new();
        for partition in self.list(topic, enough)?.iter().filter(|it| it.ends_with('/')) {
            let keys = self.list(partition, enough)?;
            let stems = keys.iter().filter_map(|key| key.strip_suffix(MANIFEST));
            segments.extend(stems.filter_map(names::parse_stem));
            if segments.len() >= enough {
                break;
            }
        }
        segments.sort_unstable();
        Ok(segments)
    }

    /// The entries of a directory, as paths below the prefix.
    fn list(&self, directory: &str, enough: usize) -> RemoteResult<Vec<String>> {
        let place = self.place(directory.to_owned());
        let names = self.backend.list(&format!("{}{directory}", place.prefix), enough);
        let names = names.map_err(|error| self.explain("list", &place, "", error))?;
        Ok(names.iter().map(|name| format!("{directory}{name}")).collect())
    }

    fn place(&self, stem: String) -> Place {
        Place { prefix: self.settings.key_prefix().to_owned(), stem }
    }

    fn recorded_place(&self, segment: &RemoteSegment) -> RemoteResult<Place> {
        let Place { prefix, stem } = self.place(names::stem(segment));
        let custom = CustomMetadata::decode(segment.custom_metadata.as_deref().unwrap_or_default())
            .ok_or_else(|| corrupt(format!("{stem:?} has invalid custom metadata")))?;
        Ok(Place { prefix: custom.prefix.unwrap_or(prefix), stem: custom.stem.unwrap_or(stem) })
    }

    /// Keys come from the metadata topic, so they are checked before a backend sees them.
    fn with_key<T>(
        &self,
        verb: &str,
        place: &Place,
        suffix: &str,
        run: impl FnOnce(&str) -> RemoteResult<T>,
    ) -> RemoteResult<T> {
        let key = format!("{}{}{suffix}", place.prefix, place.stem);
        let result = if names::is_valid(&key) { run(&key) } else { Err(corrupt("invalid key")) };
        result.map_err(|error| self.explain(verb, place, suffix, error))
    }

    fn explain(&self, verb: &str, place: &Place, suffix: &str, error: RemoteError) -> RemoteError {
        let (location, prefix) = (self.backend.location(), self.settings.shown(&place.prefix));
        let message = format!("cannot {verb} {location}{prefix}{}{suffix}: {error}", place.stem);
        RemoteError::new(error.kind, message.replace(char::is_control, " "))
    }

    fn cache(&self) -> MutexGuard<'_, OpenedCache> {
        self.cache.lock().expect("not poisoned")
    }
}
