//! Client quotas and connection limits: who is limited, and for how long.
//!
//! Depends on: `base`, `config`, `metadata`, `protocol`. Deliberately absent: sockets and
//! responses, which `network` delays, and replication throttles.
