//! Tiered storage on three nodes with an S3 server. As the target, Kafka tiers to a directory.

mod campaign;
mod deletion;
mod failures;
mod fixture;
mod monitoring;
mod orphans;
mod reads;
mod replicas;
mod restore;
