//! The settings of Aiven's plugin that are the same for every backend.

use remote_format::{CHUNK_BYTES_MAX, CustomMetadata, names};

use crate::options::Options;

pub(crate) const CERTIFICATE_CHECK: &str = "storage.aws.certificate.check.enabled";
const KEYS: &str = include_str!("keys.txt");
const DEFAULT_PREFIX: &str = "rsm.config.";
const DEFAULT_CHUNK_BYTES: u64 = 4 << 20;
const CUSTOM_FIELDS: &str = "custom.metadata.fields.include";
const CUSTOM_FIELD_NAMES: [&str; 3] = ["REMOTE_SIZE", "OBJECT_PREFIX", "OBJECT_KEY"];
const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";
/// The broker configs that select a plugin, each with the class that is built in.
const PLUGINS: [(&str, &str); 2] = [
    ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    (
        "remote.log.metadata.manager.class.name",
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
    ),
];

/// Checks one broker config of a node with tiered storage.
///
/// # Errors
/// It selects a plugin that is not built in.
pub fn check_plugin(name: &str, value: &str) -> Result<(), String> {
    match PLUGINS.iter().find(|(key, class)| *key == name && *class != value.trim()) {
        None => Ok(()),
        Some((_, class)) => Err(format!(
            "{name}={} is a Java plugin, which Corelane cannot load. Only {class} is built in",
            value.escape_debug()
        )),
    }
}

/// The settings of a store. [`Store::open`](crate::Store::open) checks those of its backend.
#[derive(Clone, Debug)]
pub struct StoreSettings {
    pub(crate) options: Options,
    pub(crate) provider: Provider,
    pub(crate) chunk_size: u32,
    pub(crate) compression: Compression,
    pub(crate) upload_rate_max: Option<u64>,
    masks_prefix: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Provider {
    Directory,
    S3,
    Gcs,
    Azure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    Never,
    Always,
    /// Unless the segment's first batch is compressed.
    Heuristic,
}

impl StoreSettings {
    /// Reads a broker's configs.
    ///
    /// # Errors
    /// The message names the setting that is invalid or unsupported.
    pub fn from_properties<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, String> {
        let pairs = Vec::from_iter(pairs);
        pairs.iter().try_for_each(|(name, value)| check_plugin(name, value))?;
        let prefix = pairs.iter().rfind(|it| it.0 == "remote.log.storage.manager.impl.prefix");
        Self::new(Options::new(prefix.map_or(DEFAULT_PREFIX, |it| it.1.trim()), &pairs))
    }

    /// Reads the plugin's settings, whose keys have no prefix.
    ///
    /// # Errors
    /// As [`Self::from_properties`].
    pub fn parse<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, String> {
        Self::new(Options::new("", &Vec::from_iter(pairs)))
    }

    /// The root of a store that is a directory.
    pub fn directory(&self) -> Option<&str> {
        self.options.get("storage.root").filter(|_| matches!(self.provider, Provider::Directory))
    }

    /// The settings that are unknown or unsafe.
    pub fn warnings(&self) -> Vec<String> {
        let is_known = |key: &str| {
            KEYS.lines().any(|it| it == key || (it.ends_with('.') && key.starts_with(it)))
        };
        let unknown = self.options.keys().filter(|key| !is_known(key));
        let unknown: Vec<_> = unknown.map(|key| self.options.name(key)).collect();
        let mut warnings = Vec::new();
        if !unknown.is_empty() {
            warnings.push(format!("ignoring unknown configs keys={unknown:?}"));
        }
        if self.options.boolean(CERTIFICATE_CHECK) == Ok(Some(false)) {
            let text = "anyone on the network path can pose as the store";
            warnings.push(self.options.error(CERTIFICATE_CHECK, text));
        }
        warnings
    }

    fn new(options: Options) -> Result<Self, String> {
        if options.get("segment.format").is_some_and(|it| !it.eq_ignore_ascii_case("kafka")) {
            return Err(options.error("segment.format", "only the format `kafka` is supported"));
        }
        if !names::is_valid(&format!("{}topic", options.get("key.prefix").unwrap_or_default())) {
            let text = "cannot start with `/`, or contain `//` or the directories `.` and `..`";
            return Err(options.error("key.prefix", text));
        }
        if !options.list(CUSTOM_FIELDS).iter().all(|it| CUSTOM_FIELD_NAMES.contains(it)) {
            return Err(options.error(CUSTOM_FIELDS, format!("allows {CUSTOM_FIELD_NAMES:?}")));
        }
        let heuristic = "compression.heuristic.enabled";
        let compression = match (options.is_on("compression.enabled")?, options.is_on(heuristic)?) {
            (false, false) => Compression::Never,
            (true, false) => Compression::Always,
            (true, true) => Compression::Heuristic,
            (false, true) => return Err(options.error(heuristic, "needs compression.enabled")),
        };
        let chunk_size = options.number("chunk.size", 1..=CHUNK_BYTES_MAX.into())?;
        Ok(Self {
            provider: provider(&options)?,
            chunk_size: chunk_size.unwrap_or(DEFAULT_CHUNK_BYTES) as u32,
            compression,
            upload_rate_max: options
                .number("upload.rate.limit.bytes.per.second", 1 << 20..=i32::MAX as u64)?,
            masks_prefix: options.is_on("key.prefix.mask")?,
            options,
        })
    }

    pub(crate) fn key_prefix(&self) -> &str {
        self.options.get("key.prefix").unwrap_or_default()
    }

    /// A key prefix as messages show it.
    pub(crate) fn shown<'a>(&self, prefix: &'a str) -> &'a str {
        if self.masks_prefix { "<prefix>/" } else { prefix }
    }

    pub(crate) fn custom_metadata(&self, stem: String, stored_bytes: u64) -> CustomMetadata {
        let included = self.options.list(CUSTOM_FIELDS);
        let [has_size, has_prefix, has_stem] = CUSTOM_FIELD_NAMES.map(|it| included.contains(&it));
        CustomMetadata {
            remote_size: has_size.then_some(stored_bytes as i64),
            prefix: has_prefix.then(|| self.key_prefix().to_owned()),
            stem: has_stem.then_some(stem),
        }
    }
}

fn provider(options: &Options) -> Result<Provider, String> {
    let key = "storage.backend.class";
    let Some(class) = options.get(key) else { return Ok(Provider::Directory) };
    let classes = [
        ("filesystem.FileSystemStorage", Provider::Directory),
        ("s3.S3Storage", Provider::S3),
        ("gcs.GcsStorage", Provider::Gcs),
        ("azure.AzureBlobStorage", Provider::Azure),
    ];
    let found = classes.iter().find(|it| Some(it.0) == class.strip_prefix(BACKEND_PACKAGE));
    found.map(|it| it.1).ok_or_else(|| {
        let known = classes.map(|it| it.0).join(",");
        options.error(key, format!("{class:?} is not one of {BACKEND_PACKAGE}{{{known}}}"))
    })
}
