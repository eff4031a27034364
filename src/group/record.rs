//! What the records of all group types have in common.

/// The longest string in a record.
pub(crate) const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// Defines `encode` and `decode` for a group type with server-side assignment.
///
/// Kafka gives each type its own schemas for the same five records. The arguments are their
/// `GroupRecord` variants and key types. The calling module converts the values, in `epoch_value`
/// and `read_epoch` and so on, and its further records, in `own_record` and `read_own`.
macro_rules! membership_records {
    (
        epoch: $epoch:ident($epoch_key:ident),
        target_epoch: $target_epoch:ident($target_epoch_key:ident),
        member: $member:ident($member_key:ident),
        target: $target:ident($target_key:ident),
        assignment: $assignment:ident($assignment_key:ident),
    ) => {
        pub(crate) fn encode(group_id: Str, change: &Change) -> Result<KeyValue, EncodeError> {
            let record = match change {
                Change::Epoch(value) => GroupRecord::$epoch(
                    protocol::$epoch_key { group_id, ..Default::default() },
                    value.as_ref().map(epoch_value),
                ),
                Change::TargetEpoch(value) => GroupRecord::$target_epoch(
                    protocol::$target_epoch_key { group_id, ..Default::default() },
                    value.map(|(assignment_epoch, assignment_timestamp)| TargetEpochValue {
                        assignment_epoch,
                        assignment_timestamp,
                        ..Default::default()
                    }),
                ),
                Change::Member(id, value) => GroupRecord::$member(
                    protocol::$member_key { group_id, member_id: id.clone(), ..Default::default() },
                    value.as_ref().map(|(instance_id, it)| member_value(instance_id.clone(), it)),
                ),
                Change::Target(id, value) => GroupRecord::$target(
                    protocol::$target_key { group_id, member_id: id.clone(), ..Default::default() },
                    value.as_deref().map(target_value),
                ),
                Change::Assignment(id, value) => GroupRecord::$assignment(
                    protocol::$assignment_key {
                        group_id,
                        member_id: id.clone(),
                        ..Default::default()
                    },
                    value.as_deref().map(assignment_value),
                ),
                Change::Own(change) => own_record(group_id, change),
            };
            // Every value has only version 0.
            record.encode(0).map(|(key, value)| KeyValue { key, value })
        }

        /// The group id and the change, if the record belongs to this group type.
        pub(crate) fn decode(record: &GroupRecord) -> Option<(Str, Change)> {
            let (id, change) = match record {
                GroupRecord::$epoch(key, value) => {
                    (&key.group_id, Change::Epoch(value.as_ref().map(read_epoch)))
                }
                GroupRecord::$target_epoch(key, value) => {
                    let value =
                        value.as_ref().map(|it| (it.assignment_epoch, it.assignment_timestamp));
                    (&key.group_id, Change::TargetEpoch(value))
                }
                GroupRecord::$member(key, value) => {
                    let value = value.as_ref().map(read_member);
                    (&key.group_id, Change::Member(key.member_id.clone(), value))
                }
                GroupRecord::$target(key, value) => {
                    let value = value.as_ref().map(read_target);
                    (&key.group_id, Change::Target(key.member_id.clone(), value))
                }
                GroupRecord::$assignment(key, value) => {
                    let value = value.as_ref().map(read_assignment);
                    (&key.group_id, Change::Assignment(key.member_id.clone(), value))
                }
                other => read_own(other)?,
            };
            Some((id.clone(), change))
        }
    };
}
pub(crate) use membership_records;
