//! Configs of tiered storage.
