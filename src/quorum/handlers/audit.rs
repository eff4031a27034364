//! Describes the controller's administrative changes for the audit log (decision 0098).
//!
//! The descriptions come from the records, so a failed or only validated request has none. They
//! are logged before the append, because a change can commit under another controller.

use std::sync::Arc;

use acl::{AuditLog, Caller, log_changes};
use base::{Instant, LogLevels, TopicId};
use controller::Proposal;
use controller::balancing::PLAN_RESOURCE;
use metadata::{Image, Record, ResourceType};
use protocol::{
    AddRaftVoterRequest, ApiKey, ClientQuotaRecord, ConfigRecord, ErrorCode, PartitionChangeRecord,
    RemoveRaftVoterRequest, RequestFrame, Str,
};

use super::context::WriteContext;
use crate::active::RECORDS_PER_TURN;
use crate::active::decision::Decision;
use crate::publisher::changes::loggable_value;

/// Adds steps that log the decision's records.
pub(super) fn logged(cx: &WriteContext<'_>, decision: Decision) -> Decision {
    let (caller, api, image) = (cx.caller(), cx.api, cx.image().clone());
    let limit = RECORDS_PER_TURN.count(cx.driver.tuning());
    decision.and_then(move |result| {
        let count = result.as_ref().map_or(0, |it| it.records.len());
        let (mut result, mut end) = (Some(result), 0);
        let mut slice = move || {
            let start = end;
            end = count.min(start + limit);
            if let Some(Ok(Proposal { records, .. })) = &result {
                let records = records[start..end].iter();
                let mut changes = records.filter_map(|it| describe(api, &image, &it.record));
                log_changes(&caller, api, &mut changes);
            }
            result.take_if(|_| end == count).map(Decision::Done)
        };
        slice().unwrap_or_else(|| Decision::repeat(count, Box::new(move || slice().map(Ok))))
    })
}

/// Logs the parts of one request that a topic policy has refused.
pub(super) struct Refusals {
    log: AuditLog,
    now: Instant,
    caller: Caller,
    api: ApiKey,
}

impl Refusals {
    pub(super) fn of(cx: &WriteContext<'_>) -> Self {
        Self { log: cx.audit.clone(), now: cx.now.mono, caller: cx.caller(), api: cx.api }
    }

    pub(super) fn log<'a>(&self, outcomes: impl Iterator<Item = (ErrorCode, &'a Option<Str>)>) {
        for (_, message) in outcomes.filter(|(code, _)| *code == ErrorCode::POLICY_VIOLATION) {
            let reason = message.as_deref().unwrap_or_default();
            self.log.log_refusal(self.now, &self.caller, self.api, reason);
        }
    }
}

/// Logs a request that the leader passes to raft, if it is a change of the voters.
pub(crate) fn log_voter_change(frame: &RequestFrame, caller: impl FnOnce() -> Caller) {
    let Some(api) = frame.api_key else { return };
    let change = match api {
        ApiKey::AddRaftVoter => {
            frame.body().map(|it: AddRaftVoterRequest| format!("add voter {}", it.voter_id))
        }
        ApiKey::RemoveRaftVoter => {
            frame.body().map(|it: RemoveRaftVoterRequest| format!("remove voter {}", it.voter_id))
        }
        _ => return,
    };
    log_changes(&caller(), api, &mut change.into_iter());
}

/// Call it before the new levels apply, which may silence the audit log.
pub(crate) fn log_levels(caller: &Caller, old: &Arc<LogLevels>, new: &Arc<LogLevels>) {
    if !Arc::ptr_eq(old, new) {
        let changed = new.iter().filter(|it| !old.iter().any(|before| before == *it));
        let mut changes = changed.map(|(name, it)| format!("set logger {name} to {}", it.name()));
        log_changes(caller, ApiKey::IncrementalAlterConfigs, &mut changes);
    }
}

/// `None` for a record that only follows from another. `image` precedes the request.
fn describe(api: ApiKey, image: &Image, record: &Record) -> Option<String> {
    let topic = |id: TopicId| image.topic_name(id);
    Some(match record {
        Record::Topic(it) => format!("create topic {}", it.name),
        Record::RemoveTopic(it) => format!("delete topic {}", topic(it.topic_id)?),
        Record::Partition(it) => {
            format!("add partition {}-{}", topic(it.topic_id)?, it.partition_id)
        }
        Record::PartitionChange(it) => partition_change(api, image, it)?,
        Record::Config(it) => config(it)?,
        Record::ClientQuota(it) => quota(it),
        Record::FeatureLevel(it) => format!("set feature {} to {}", it.name, it.feature_level),
        Record::AccessControlEntry(it) => {
            let codes = [it.permission_type, it.operation, it.pattern_type, it.resource_type];
            format!("create ACL {}", acl(codes, [&it.principal, &it.host, &it.resource_name]))
        }
        Record::RemoveAccessControlEntry(it) => {
            let it = image.acls().get(&it.id)?;
            let codes = [it.permission_type, it.operation, it.pattern_type, it.resource_type];
            format!("delete ACL {}", acl(codes, [&it.principal, &it.host, &it.resource_name]))
        }
        Record::UserScramCredential(it) => format!("set a SCRAM credential of {}", it.name),
        Record::RemoveUserScramCredential(it) => {
            format!("delete a SCRAM credential of {}", it.name)
        }
        Record::DelegationToken(it) => {
            format!(
                "set token {} of {} to expire at {}",
                it.token_id, it.owner, it.expiration_timestamp
            )
        }
        Record::RemoveDelegationToken(it) => format!("delete token {}", it.token_id),
        Record::UnregisterBroker(it) => format!("unregister broker {}", it.broker_id),
        Record::UnregisterController(it) => format!("unregister controller {}", it.controller_id),
        _ => return None,
    })
}

fn partition_change(api: ApiKey, image: &Image, change: &PartitionChangeRecord) -> Option<String> {
    let (topic, index) = (image.topic(change.topic_id)?, change.partition_id);
    match api {
        ApiKey::ElectLeaders => Some(format!("elect {} for {}-{index}", change.leader, topic.name)),
        ApiKey::AlterPartitionReassignments => {
            let old = topic.partition(base::PartitionIndex(index))?;
            let current =
                |new: &Option<Vec<i32>>, old| new.clone().unwrap_or_else(|| metadata::ids_of(old));
            let removing = current(&change.removing_replicas, &old.removing_replicas);
            let mut target = current(&change.replicas, &old.replicas);
            target.retain(|id| !removing.contains(id));
            Some(format!("reassign {}-{index} to {target:?}", topic.name))
        }
        _ => None,
    }
}

fn config(record: &ConfigRecord) -> Option<String> {
    let (kind, key) = (ResourceType::of_code(record.resource_type)?, &record.name);
    let resource = match (kind, &*record.resource_name) {
        // A command updates its progress every few seconds.
        (ResourceType::ClientMetrics, PLAN_RESOURCE) => return None,
        (ResourceType::Broker, "") => "the cluster".to_owned(),
        (_, name) => format!("{kind:?} {name:.255}"),
    };
    Some(match &record.value {
        Some(value) => format!("set {key} of {resource} to {}", loggable_value(kind, key, value)),
        None => format!("delete {key} of {resource}"),
    })
}

fn quota(record: &ClientQuotaRecord) -> String {
    let parts = record.entity.iter().map(|it| {
        format!("{} {:.255}", it.entity_type, it.entity_name.as_deref().unwrap_or("<default>"))
    });
    let entity = Vec::from_iter(parts).join(" and ");
    match record.remove {
        true => format!("delete {} of {entity}", record.key),
        false => format!("set {} of {entity} to {}", record.key, record.value),
    }
}

fn acl(
    [permission, operation, pattern, resource]: [i8; 4],
    [principal, host, name]: [&str; 3],
) -> String {
    let verb = if permission == acl::code::ALLOW { "allow" } else { "deny" };
    let prefix = if pattern == acl::code::PREFIXED { "prefix " } else { "" };
    let permission = acl::describe_codes(operation, resource);
    format!("to {verb} {principal:.255} from {host:.255} {permission} {prefix}{name}")
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use protocol::{
        AccessControlEntryRecord, PartitionRecord, RemoveAccessControlEntryRecord,
        RemoveTopicRecord, TopicRecord, UserScramCredentialRecord,
    };

    use super::*;
    use crate::testing::image_of;

    #[test]
    fn records_are_described_by_name_and_without_secrets() {
        let (id, topic_id) = (Uuid([1; 16]), Uuid([2; 16]));
        let acl = AccessControlEntryRecord {
            id,
            resource_type: 2,
            resource_name: "t".into(),
            pattern_type: 4,
            principal: "User:a".into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        };
        let image = image_of([
            TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into(),
            PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas: vec![1, 2],
                ..Default::default()
            }
            .into(),
            acl.into(),
        ]);
        let (name, value) = ("ssl.key.password".into(), Some("s3cret".into()));
        let password = ConfigRecord { resource_type: 4, name, value, ..Default::default() };
        let (name, stored_key) = ("a".into(), "s3cret".into());
        let credential = UserScramCredentialRecord { name, stored_key, ..Default::default() };
        let removing_replicas = Some(vec![1]);
        let shrink = PartitionChangeRecord {
            topic_id,
            partition_id: 0,
            removing_replicas,
            ..Default::default()
        };
        for (record, expected) in [
            (RemoveTopicRecord { topic_id, ..Default::default() }.into(), "delete topic t"),
            (password.into(), "set ssl.key.password of the cluster to [hidden]"),
            (credential.into(), "set a SCRAM credential of a"),
            (shrink.into(), "reassign t-0 to [2]"),
            (
                RemoveAccessControlEntryRecord { id, ..Default::default() }.into(),
                "delete ACL to allow User:a from * Read on Topic prefix t",
            ),
        ] {
            let described = describe(ApiKey::AlterPartitionReassignments, &image, &record);
            assert_eq!(described.as_deref(), Some(expected));
        }
    }
}
