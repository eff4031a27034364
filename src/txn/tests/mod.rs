//! Tests of the state machine on the real coordinator runtime.

mod harness;
mod lifecycle;
mod properties;
mod sequences;
