//! Configs of listeners, connections and requests.

mod connections;
mod requests;
