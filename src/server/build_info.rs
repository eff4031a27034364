//! What this binary was built from. The build script finds the commit and the features.

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// An abbreviated commit id, or `unknown`. It does not show uncommitted changes.
pub(crate) const COMMIT: &str = env!("CORELANE_COMMIT");
/// The enabled Cargo features, sorted and separated by commas, or `none`.
pub(crate) const FEATURES: &str = env!("CORELANE_FEATURES");
/// What `--version` prints after the name. Scripts take its first word as the version.
pub(crate) const SUMMARY: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (commit ",
    env!("CORELANE_COMMIT"),
    ", features ",
    env!("CORELANE_FEATURES"),
    ")"
);

#[cfg(test)]
#[path = "build/commit.rs"]
mod commit;
