//! Runs nodes and tools as local processes, for the black-box tests, the benchmarks and `xtask`.
//!
//! Ports and caches are safe to use from concurrent processes. Errors are messages for a developer.
//!
//! Depends on no crate of the workspace, so that `cargo xtask` compiles quickly and works in a
//! broken tree. Deliberately absent: the Kafka protocol. Callers pass their own readiness probe.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the harness starts processes, reads files and waits"
)]

mod bucket;
mod cache;
mod child;
pub mod jvm;
pub mod kafka;
mod layout;
mod node;
mod ports;
mod process;
mod program;
mod properties;
mod proxy;
mod retry;
mod s3;
mod tools;
mod workspace;

pub use bucket::Bucket;
pub use child::{Child, Output};
pub use layout::{CLUSTER_ID, Layout, Member, Quorum, Roles};
pub use node::Node;
pub use ports::reserve_ports;
pub use process::{Process, own_cpu_seconds, signal};
pub use program::{Jvm, Program};
pub use properties::Properties;
pub use proxy::{Link, Proxy, Watcher, Watchers};
pub use retry::retry;
pub use s3::S3Server;
pub use tools::Tool;
pub use workspace::{
    DIST_BUILD, build_dist, cargo, corelane_binary, dist_binary, in_workspace, pgo_binary,
    release_binary, workspace_root,
};

/// Fills every cache that the test suite uses: Kafka's jars, the compiled Java programs and the
/// class data archive. Without this, the first test that needs one builds it while others wait.
///
/// # Errors
/// Java or Maven is missing or fails.
pub fn prepare_test_caches() -> Result<(), String> {
    kafka::artifact("kafka-clients", kafka::OLD_CLIENT_VERSION)?;
    kafka::strimzi_oauth_client()?;
    for directory in ["tests/blackbox/java", "tests/crossproof"] {
        kafka::compile(&workspace_root().join(directory))?;
    }
    jvm::archive().map(drop)
}
