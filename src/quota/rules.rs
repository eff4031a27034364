//! Which quota applies to a user with a client id (KIP-55).

use std::sync::Arc;

use base::SortedMap;
use metadata::{Change, QuotaEntity, Quotas, SharedMap};
use protocol::Str;

/// Client ids that agree in this many bytes share a default quota. It bounds a meter's size.
const CLIENT_ID_BYTES_MAX: usize = 255;

/// The quotas of a metadata image.
pub type QuotaTable = SharedMap<QuotaEntity, Arc<Quotas>>;

/// The clients that share a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entity {
    /// `None` if all users share it.
    pub user: Option<Str>,
    /// `None` if all client ids share it.
    pub client_id: Option<Str>,
}

/// The configured values of one quota, such as `producer_byte_rate`.
#[derive(Debug)]
pub struct Rules {
    key: &'static str,
    source: QuotaTable,
    /// By user, then by client id. `None` if no entity has the quota.
    index: Option<Level<Level<Option<f64>>>>,
}

/// An entity has a name, the default, or nothing for a user or a client id.
#[derive(Debug, Default, PartialEq)]
struct Level<T> {
    named: SortedMap<Arc<str>, T>,
    default: T,
    absent: T,
}

impl<T: Default + PartialEq> Level<T> {
    fn entry(&mut self, entity: &QuotaEntity, entity_type: &str) -> &mut T {
        match entity.0.iter().find(|(kind, _)| &**kind == entity_type) {
            Some((_, Some(name))) => self.named.entry(Arc::clone(name)).or_default(),
            Some((_, None)) => &mut self.default,
            None => &mut self.absent,
        }
    }

    fn remove(&mut self, entity: &QuotaEntity, entity_type: &str) {
        match entity.0.iter().find(|(kind, _)| &**kind == entity_type) {
            Some((_, Some(name))) => drop(self.named.remove(name)),
            _ => *self.entry(entity, entity_type) = T::default(),
        }
    }

    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

impl Rules {
    /// No entity has the quota `key` yet.
    pub fn new(key: &'static str) -> Self {
        Self { key, source: QuotaTable::default(), index: None }
    }

    /// Takes the quotas of an image. It visits only the entities that have changed.
    pub fn update(&mut self, quotas: &QuotaTable) {
        Self::update_all(std::slice::from_mut(self), quotas);
    }

    pub(crate) fn is_current(&self, quotas: &QuotaTable) -> bool {
        quotas.changes_since(&self.source).is_empty()
    }

    /// Updates rules that are always updated together, in one pass.
    pub(crate) fn update_all(all: &mut [Self], quotas: &QuotaTable) {
        let previous = all[0].source.clone();
        for change in quotas.changes_since(&previous) {
            all.iter_mut().for_each(|rules| rules.apply(&change));
        }
        all.iter_mut().for_each(|rules| rules.source = quotas.clone());
    }

    fn apply(&mut self, change: &Change<'_, QuotaEntity, Arc<Quotas>>) {
        let (entity, old, new) = match *change {
            Change::Added(key, new) => (key, None, Some(new)),
            Change::Changed { key, old, new } => (key, Some(old), Some(new)),
            Change::Removed(key, old) => (key, Some(old), None),
        };
        match new.and_then(|values| values.get(self.key)) {
            Some(value) => {
                let user = self.index.get_or_insert_default().entry(entity, "user");
                *user.entry(entity, "client-id") = Some(*value);
            }
            None if old.is_some_and(|old| old.contains_key(self.key)) => self.remove(entity),
            None => {}
        }
    }

    fn remove(&mut self, entity: &QuotaEntity) {
        let Some(index) = &mut self.index else { return };
        let user = index.entry(entity, "user");
        user.remove(entity, "client-id");
        if user.is_unused() {
            index.remove(entity, "user");
        }
        if index.is_unused() {
            self.index = None;
        }
    }

    /// Whether no entity has the quota.
    pub fn is_empty(&self) -> bool {
        self.index.is_none()
    }

    /// The quota that is most specific about the user, and then about the client id. As in Kafka,
    /// an empty client id matches no `client-id` entity.
    pub fn find(&self, user: &Str, client_id: &Str) -> Option<(Entity, f64)> {
        let index = self.index.as_ref()?;
        let levels = [
            (index.named.get(&**user), Some(user)),
            (Some(&index.default), Some(user)),
            (Some(&index.absent), None),
        ];
        levels.into_iter().find_map(|(level, user)| {
            let level = level?;
            let (client_id, value) = match (level.named.get(&**client_id), level.default) {
                _ if client_id.is_empty() => (None, level.absent?),
                (Some(value), _) => (Some(client_id.clone()), (*value)?),
                (None, Some(value)) => (Some(truncated(client_id)), value),
                (None, None) => (None, level.absent?),
            };
            Some((Entity { user: user.cloned(), client_id }, value))
        })
    }
}

fn truncated(client_id: &Str) -> Str {
    if client_id.len() <= CLIENT_ID_BYTES_MAX {
        return client_id.clone();
    }
    Str::from(&client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::table;

    /// In ascending precedence.
    const QUOTAS: [(&str, &str, f64); 8] = [
        ("", "*", 1.0),
        ("", "app", 2.0),
        ("*", "", 3.0),
        ("*", "*", 4.0),
        ("*", "app", 5.0),
        ("alice", "", 6.0),
        ("alice", "*", 7.0),
        ("alice", "app", 8.0),
    ];

    #[test]
    fn the_most_specific_of_any_set_of_quotas_applies() {
        let mut rules = Rules::new("rate");
        for set in (0..256).rev() {
            let quotas: Vec<_> = (0..8).filter(|i| set >> i & 1 == 1).map(|i| QUOTAS[i]).collect();
            rules.update(&table("rate", &quotas));
            let expected = quotas.last().map(|(user, client_id, rate)| {
                let user = (!user.is_empty()).then(|| "alice".into());
                (Entity { user, client_id: (!client_id.is_empty()).then(|| "app".into()) }, *rate)
            });
            assert_eq!(rules.find(&"alice".into(), &"app".into()), expected);
            assert_eq!(rules.is_empty(), set == 0);
        }
    }

    #[test]
    fn other_names_get_the_defaults() {
        let mut rules = Rules::new("rate");
        rules.update(&table("rate", &QUOTAS));
        for (user, client_id, rate) in [
            ("alice", "other", 7.0),
            ("bob", "app", 5.0),
            ("bob", "other", 4.0),
            ("alice", "", 6.0),
        ] {
            assert_eq!(rules.find(&user.into(), &client_id.into()).unwrap().1, rate);
        }
        rules.update(&table("rate", &QUOTAS[..2]));
        assert_eq!(rules.find(&"alice".into(), &"".into()), None);
        let (entity, _) = rules.find(&"bob".into(), &"é".repeat(16_000).into()).unwrap();
        assert_eq!(entity.client_id.unwrap().len(), 254);
    }
}
