//! The effect of each honoured config, on a simulated cluster.
//!
//! A comment that starts with `Tests configs` names the configs of each test. Tidy requires such a
//! test for every honoured config: see `docs/contributing/development.md`.

mod clocks;
mod cluster;
mod groups;
mod logs;
mod network;
mod tiering;
