//! Passes the commit and the Cargo features to `build_info.rs`.

#[path = "build/commit.rs"]
mod commit;

use std::env;
use std::path::Path;

/// Names the commit of a source tree without Git's data, such as an archive.
const COMMIT_VARIABLE: &str = "CORELANE_COMMIT";
/// Kafka's commit id for a build without one.
const COMMIT_UNKNOWN: &str = "unknown";

#[allow(clippy::disallowed_methods, reason = "a build script reads its environment")]
fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let root = Path::new("../..");
    let commit = match env::var(COMMIT_VARIABLE).ok().filter(|given| !given.is_empty()) {
        Some(given) => commit::abbreviate(&given).unwrap_or_else(|| {
            println!("cargo::error={COMMIT_VARIABLE} is not a hexadecimal commit id: {given:?}");
            String::new()
        }),
        None => {
            for path in commit::inputs(root) {
                println!("cargo::rerun-if-changed={}", path.display());
            }
            commit::find(root).unwrap_or_else(|| COMMIT_UNKNOWN.to_owned())
        }
    };
    println!("cargo::rustc-env={COMMIT_VARIABLE}={commit}");

    let enabled = env::var("CARGO_CFG_FEATURE").unwrap_or_default();
    let mut features: Vec<_> =
        enabled.split(',').filter(|name| !["", "default"].contains(name)).collect();
    features.sort_unstable();
    let features = if features.is_empty() { "none".to_owned() } else { features.join(",") };
    println!("cargo::rustc-env=CORELANE_FEATURES={features}");
}
