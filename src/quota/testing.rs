//! Fixtures of the unit tests.

use std::sync::Arc;

use base::{Duration, Instant};
use metadata::QuotaEntity;

use crate::rules::QuotaTable;

pub(crate) fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

/// Quotas by user and client id. `*` is the default entity, and an empty name is absent.
pub(crate) fn table(key: &str, quotas: &[(&str, &str, f64)]) -> QuotaTable {
    let mut table = QuotaTable::default();
    for (user, client_id, value) in quotas {
        let parts = [("client-id", *client_id), ("user", *user)].into_iter();
        let parts = parts.filter(|(_, name)| !name.is_empty());
        let parts = parts.map(|(kind, name)| (kind.into(), (name != "*").then(|| name.into())));
        table.insert(QuotaEntity(parts.collect()), Arc::new([(key.into(), *value)].into()));
    }
    table
}
