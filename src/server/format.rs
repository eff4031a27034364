//! `corelane format`: writes `meta.properties` and the bootstrap metadata.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use base::{Random, Uuid};
use config::BrokerConfig;
use node::format::{self, Controllers, FormatFile, FormatRequest};

use crate::cli::{BootstrapOptions, FormatOptions};
use crate::{configuration, directories, output, start};

/// Kafka makes the bootstrap snapshot read-only.
const READ_ONLY: u32 = 0o444;

pub(crate) fn run(options: &FormatOptions) -> Result<(), String> {
    let config = configuration::load(&options.config, &[], &mut |it| output::warning(&it))?;
    config::warnings(&config).iter().for_each(|it| output::warning(it));
    for line in with_options(&config, &options.cluster_id, &options.bootstrap)? {
        output::print_line(&line);
    }
    Ok(())
}

/// Formats the configured directories, and returns the lines to print. `meta.properties` is written
/// last, so a directory still counts as unformatted after an I/O error.
pub(crate) fn with_options(
    config: &BrokerConfig,
    cluster_id: &str,
    options: &BootstrapOptions,
) -> Result<Vec<String>, String> {
    let controllers = match &options.initial_controllers {
        Some(list) => Controllers::Initial(
            format::parse_initial_controllers(list).map_err(|error| error.to_string())?,
        ),
        None if options.standalone => Controllers::Standalone,
        None if options.no_initial_controllers => Controllers::Unknown,
        None => Controllers::Configured,
    };
    let features = options.feature.iter().map(|feature| level(feature));
    let features: Vec<(String, i16)> = features.collect::<Result<_, _>>()?;
    let mut formatted = Vec::new();
    for path in format::directories(config) {
        if let Some(found) = directories::read_if_formatted(&path)? {
            formatted.push((path, found));
        }
    }
    let now_ms = client::now_ms();
    let date = java_date(now_ms);
    let request = FormatRequest {
        config,
        cluster_id,
        controllers,
        release_version: options.release_version.as_deref(),
        features: &features,
        credentials: &options.add_scram,
        ignore_formatted: options.ignore_formatted,
        formatted: &formatted,
        now_ms,
        date: &date,
    };
    let mut random = Random::new(start::seed()?);
    let plan = format::plan(&request, &mut random).map_err(|error| error.to_string())?;
    for file in &plan.files {
        let shown = file.path.display();
        write(file).map_err(|error| format!("cannot write {shown}: {error}"))?;
    }
    Ok(plan.messages)
}

/// `corelane random-uuid`.
pub(crate) fn random_uuid() -> Result<(), String> {
    output::print_line(&Uuid::random(&mut Random::new(start::seed()?)).to_string());
    Ok(())
}

fn level(feature: &str) -> Result<(String, i16), String> {
    let parsed = feature
        .split_once('=')
        .and_then(|(name, level)| Some((name.trim().to_owned(), level.trim().parse().ok()?)));
    parsed.ok_or_else(|| format!("'{feature}' is not NAME=LEVEL"))
}

/// Writes a file atomically and durably.
#[allow(clippy::disallowed_methods)] // Formatting runs outside the shards.
fn write(file: &FormatFile) -> std::io::Result<()> {
    let directory = file.path.parent().unwrap_or(Path::new("."));
    make_directory(directory)?;
    let mut name = file.path.clone().into_os_string();
    name.push(".tmp");
    let temporary = PathBuf::from(name);
    let mut written = fs::File::create(&temporary)?;
    written.write_all(&file.contents)?;
    if file.read_only {
        written.set_permissions(fs::Permissions::from_mode(READ_ONLY))?;
    }
    written.sync_all()?;
    fs::rename(&temporary, &file.path)?;
    fs::File::open(directory)?.sync_all()
}

/// Like `mkdir -p`, but syncs each parent so that the new entries survive a power loss.
#[allow(clippy::disallowed_methods)] // Formatting runs outside the shards.
fn make_directory(path: &Path) -> std::io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    make_directory(parent)?;
    fs::create_dir(path)?;
    fs::File::open(parent)?.sync_all()
}

/// Formats a time like Java's `Date` in UTC: `Mon Nov 30 23:56:08 UTC 2026`.
fn java_date(ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(ms).unwrap_or_default();
    time.strftime("%a %b %d %H:%M:%S UTC %Y").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_the_java_format() {
        assert_eq!(java_date(0), "Thu Jan 01 00:00:00 UTC 1970");
        assert_eq!(java_date(1_796_082_968_000), "Mon Nov 30 23:56:08 UTC 2026");
    }
}
