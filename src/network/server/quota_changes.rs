//! Frees the muted connections whose quota is raised or removed.

use base::Instant;
use quota::{ClientQuotas, QuotaTable};

use super::{Server, Timer};
use crate::connection::{Connection, Stage};
use crate::throttling::names;

impl<S: Default> Server<S> {
    /// Takes the quotas of an image. A connection stays muted only if the quota that muted it still
    /// applies and is no higher.
    pub fn update_quotas(&mut self, now: Instant, table: &QuotaTable) {
        if self.quotas.is_current(table) {
            return;
        }
        let limit = |quotas: &ClientQuotas, connection: &Connection| {
            let mute = connection.muted.filter(|_| connection.stage() == Stage::Open)?;
            quotas.limit(mute.quota, names(&connection.client))
        };
        let all = self.connections.iter();
        let muted = Vec::from_iter(all.filter_map(|it| Some((it.0, limit(&self.quotas, it.1)?))));
        self.quotas.update(table);
        for (token, (entity, value)) in muted {
            let connection = self.connections.get_mut(token).expect("it was listed");
            if limit(&self.quotas, connection).is_none_or(|it| it.0 != entity || it.1 > value) {
                connection.muted.iter_mut().for_each(|it| it.until = now);
                self.set_connection_timer(token, now, Timer::Unmute(token));
            }
        }
    }
}
