//! Configs of listeners, connections and requests.

mod brokers;
mod connections;
mod requests;
