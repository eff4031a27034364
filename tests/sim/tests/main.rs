//! The scripted and seeded simulations. They share one binary, which compiles faster than many.

mod admission;
mod balance;
mod boundaries;
mod configs;
mod damage_reports;
mod demotion;
mod doubtful_reads;
mod fencing;
mod groups;
mod implicit_sessions;
mod journal;
mod journal_rounds;
mod log_dirs;
mod quorums;
mod repairs;
mod replication;
mod restarts;
mod seeds;
mod segment_checkpoints;
mod set_aside;
mod shard_moves;
mod storage;
mod streaming;
mod tiering;
mod toy;
mod transactions;
