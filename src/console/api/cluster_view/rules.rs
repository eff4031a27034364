//! The ACLs, SCRAM users, quotas and topic policies in the metadata.

use acl::names::{OPERATIONS, PATTERNS, PERMISSIONS, RESOURCE_TYPES};
use base::CompactSort;
use config::policy::{self, Policies};
use metadata::tree::SCRAM_MECHANISMS;
use metadata::{Image, Resource};
use serde_json::{Value, json};

use super::Context;
use crate::sample::shown;

pub(super) fn acls(context: &Context<'_>) -> Value {
    let mut acls = Vec::from_iter(context.image.acls().values());
    acls.retain(|it| {
        [&it.principal, &it.resource_name, &it.host].iter().any(|it| context.matches(it))
    });
    acls.compact_sort_by_key(|it| {
        (&it.principal, it.resource_type, &it.resource_name, it.operation)
    });
    context.page(acls, |it| {
        json!({
            "principal": shown(&it.principal),
            "permission": PERMISSIONS.name(it.permission_type),
            "operation": OPERATIONS.name(it.operation),
            "resource": RESOURCE_TYPES.name(it.resource_type),
            "name": shown(&it.resource_name),
            "pattern": PATTERNS.name(it.pattern_type),
            "host": shown(&it.host),
        })
    })
}

/// Of a credential, it shows only the number of iterations.
pub(super) fn users(context: &Context<'_>) -> Value {
    let mut users = Vec::from_iter(context.image.credentials().iter());
    users.retain(|(user, _)| context.matches(&user.name));
    users.compact_sort_by_key(|(user, _)| (&user.name, user.mechanism));
    context.page(users, |(user, credential)| {
        let mechanism = SCRAM_MECHANISMS.iter().find(|it| it.1 == user.mechanism);
        json!({
            "user": shown(&user.name),
            "mechanism": mechanism.map_or("unknown", |it| it.0),
            "iterations": credential.iterations,
        })
    })
}

pub(super) fn quotas(context: &Context<'_>) -> Value {
    let mut quotas = Vec::new();
    for (entity, values) in context.image.quotas().iter() {
        let names = ["user", "client-id", "ip"].map(|kind| {
            let (_, name) = entity.0.iter().find(|it| *it.0 == *kind)?;
            Some(name.as_deref().unwrap_or("<default>"))
        });
        let is_match =
            |key: &str| names.iter().flatten().chain([&key]).any(|it| context.matches(it));
        quotas.extend(values.iter().filter(|it| is_match(it.0)).map(|it| (names, it)));
    }
    context.page(quotas, |(names, (key, value))| {
        let [user, client_id, ip] = names.map(|it| it.map(shown));
        json!({ "user": user, "client_id": client_id, "ip": ip, "quota": &***key, "value": value })
    })
}

pub(super) fn policies(context: &Context<'_>) -> Value {
    let all = context.image.configs(&Resource::all_brokers()).into_iter().flat_map(|it| it.iter());
    let all = all.filter_map(|(key, text)| Some((key.strip_prefix(policy::KEY_PREFIX)?, &**text)));
    let all = all.filter(|(name, text)| context.matches(name) || context.matches(text));
    let all = all.map(|(name, text)| {
        let (parsed, topics) = (policy(context.image, name), context.image.topic_ids().keys());
        json!({
            "name": name,
            "rules": text,
            "topics": topics.filter(|it| !parsed.names_for(it).is_empty()).count(),
            "error": parsed.errors().next().map(|it| it.1),
        })
    });
    context.page(all.collect(), Value::clone)
}

/// The policy with this name, or none.
pub(super) fn policy(image: &Image, name: &str) -> Policies {
    let key = format!("{}{name}", policy::KEY_PREFIX);
    Policies::read(image.config(&Resource::all_brokers(), &key).map(|text| (&*key, &**text)))
}
