//! The procedure of `docs/mirroring.md`, between a Kafka and a Corelane cluster.

mod applications;
mod campaign;
mod operator;
