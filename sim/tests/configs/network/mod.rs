//! Configs of listeners, connections and requests.
