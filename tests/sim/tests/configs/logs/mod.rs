//! Configs of logs: topic configs, and the broker configs that they inherit from.

mod cleaner;
mod compaction;
mod directories;
mod flushes;
mod limits;
mod retention;
mod routes;
mod segments;
mod synced_topics;
mod topic;
mod validation;
