//! The quota `controller_mutation_rate`: how many partitions a client may create and delete per
//! second (KIP-599).

use base::{Burst, Duration, Instant, RateMeter, SortedMap};
use config::SimpleSettings;
use metadata::Image;
use protocol::{ApiKey, ErrorCode, RequestFrame, Str};
use quota::{Entity, MUTATION_RATE, Rules};

use crate::ApiError;

/// Beyond this, the least recently used bucket with the least debt is evicted. Its client gets a
/// full one.
const BUCKETS_MAX: usize = 1 << 10;
/// An unused bucket expires after this time, like Kafka's quota sensors.
const UNUSED_MAX: Duration = Duration::from_secs(3600);

/// The clients' token buckets. They are not replicated, so a new active controller resets them.
#[derive(Debug)]
pub struct MutationQuotas {
    /// How much of its rate a full bucket holds.
    window: Duration,
    rules: Rules,
    buckets: SortedMap<Entity, Bucket>,
}

#[derive(Clone, Copy, Debug)]
struct Bucket {
    tokens: RateMeter,
    taken_at: Instant,
}

/// The quota of one request. The default is unlimited.
#[derive(Debug, Default)]
pub struct MutationQuota<'a> {
    /// None where no quota applies.
    limit: Option<Limit<'a>>,
    throttle_time_ms: i32,
}

#[derive(Debug)]
struct Limit<'a> {
    bucket: &'a mut Bucket,
    now: Instant,
    /// Whether an overdrawn bucket rejects the mutation. Clients that do not know that error
    /// succeed, and are throttled afterwards.
    is_strict: bool,
}

impl MutationQuotas {
    /// Every bucket starts full.
    pub fn new(config: &SimpleSettings) -> Self {
        let [count, seconds] =
            [config.controller_quota_window_num, config.controller_quota_window_size_seconds]
                .map(|it| u64::from(it.unsigned_abs()));
        Self {
            window: Duration::from_secs(count * seconds),
            rules: Rules::new(MUTATION_RATE),
            buckets: SortedMap::new(),
        }
    }

    /// The quota that applies to a request of this user.
    pub fn quota_for(
        &mut self,
        now: Instant,
        image: &Image,
        user: &str,
        frame: &RequestFrame,
    ) -> MutationQuota<'_> {
        self.rules.update(image.quotas());
        // A copy, so that the bucket does not keep the frame.
        let client_id = Str::from(frame.client_id.as_deref().unwrap_or_default());
        let limit = self.rules.find(&user.into(), &client_id).map(|(entity, rate)| Limit {
            bucket: self.bucket_of(now, entity, rate),
            now,
            is_strict: supports_quota_error(frame),
        });
        MutationQuota { limit, throttle_time_ms: 0 }
    }

    fn bucket_of(&mut self, now: Instant, entity: Entity, rate: f64) -> &mut Bucket {
        let full = Bucket { tokens: RateMeter::new(Burst::Saved(self.window)), taken_at: now };
        if self.buckets.len() >= BUCKETS_MAX && !self.buckets.contains_key(&entity) {
            let rank = |bucket: &Bucket| (bucket.tokens.delay(now), bucket.taken_at);
            let idlest = self.buckets.iter().min_by_key(|(_, bucket)| rank(bucket));
            let idlest = idlest.map(|(entity, _)| entity.clone());
            idlest.and_then(|entity| self.buckets.remove(&entity));
        }
        let bucket = self.buckets.entry(entity).or_insert(full);
        if now.since(bucket.taken_at) > UNUSED_MAX {
            *bucket = full;
        }
        // As in Kafka, a new rate applies since the last use, so raising it pays the debt at once.
        bucket.tokens.set_rate(bucket.taken_at, Some(rate));
        bucket
    }
}

impl MutationQuota<'_> {
    /// Charges created or deleted partitions. Unless the bucket is overdrawn, any number passes.
    pub(crate) fn take(&mut self, partitions: usize) -> Result<(), ApiError> {
        let Some(Limit { bucket, now, is_strict }) = &mut self.limit else { return Ok(()) };
        let is_rejected = *is_strict && !bucket.tokens.delay(*now).is_zero();
        if !is_rejected {
            bucket.tokens.record(*now, partitions as f64);
            bucket.taken_at = *now;
        }
        if is_rejected || !*is_strict {
            let debt_ms = bucket.tokens.delay(*now).as_nanos().div_ceil(1_000_000);
            self.throttle_time_ms = i32::try_from(debt_ms).unwrap_or(i32::MAX);
        }
        match is_rejected {
            true => Err(ApiError::plain(ErrorCode::THROTTLING_QUOTA_EXCEEDED)),
            false => Ok(()),
        }
    }

    /// The throttle time of the response.
    pub(crate) fn throttle_time_ms(&self) -> i32 {
        self.throttle_time_ms
    }
}

/// Whether the version of a request supports THROTTLING_QUOTA_EXCEEDED.
fn supports_quota_error(frame: &RequestFrame) -> bool {
    let first = match frame.api_key {
        Some(ApiKey::CreateTopics) => 6,
        Some(ApiKey::DeleteTopics) => 5,
        Some(ApiKey::CreatePartitions) => 3,
        other => base::unexpected(&other),
    };
    frame.version >= first
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Random;
    use protocol::create_partitions_request::CreatePartitionsTopic;
    use protocol::create_topics_request::CreatableTopic;
    use protocol::{
        AlterClientQuotasRequest, CreatePartitionsRequest, CreateTopicsRequest,
        DeleteTopicsRequest, Request,
    };

    use crate::tests::harness::{after, image_with_brokers, params};

    /// An image with these quotas: user, client id and rate.
    fn image_with(quotas: &[(Option<&str>, Option<&str>, f64)]) -> Image {
        use protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
        let part = |(entity_type, name): (&str, Option<&str>)| {
            Some(EntityData {
                entity_type: entity_type.into(),
                entity_name: Some(name?).filter(|name| *name != "*").map(Into::into),
                ..EntityData::default()
            })
        };
        let entries = quotas.iter().map(|(user, client_id, value)| {
            let parts = [("user", *user), ("client-id", *client_id)];
            let key = MUTATION_RATE.into();
            let ops = vec![OpData { key, value: *value, ..OpData::default() }];
            let entity = parts.into_iter().filter_map(part).collect();
            EntryData { entity, ops, ..EntryData::default() }
        });
        let request = AlterClientQuotasRequest { entries: entries.collect(), ..Default::default() };
        let image = image_with_brokers(&[(1, None, false)]);
        let proposal = crate::QuotaChanges::default().advance(&image, &request, 1).unwrap();
        assert_eq!(proposal.records.len(), quotas.len());
        after(&image, &proposal.records)
    }

    fn frame<R: Request>(request: &R, client_id: &str, version: i16) -> RequestFrame {
        RequestFrame::of(1, Some(client_id.into()), version, request).expect("the request encodes")
    }

    fn quotas() -> MutationQuotas {
        MutationQuotas::new(&params().config.simple)
    }

    /// One partition a second, and eleven at once: the default windows.
    #[test]
    fn a_bucket_is_overdrawn_once_and_fills_up() {
        const OLD: i16 = 5;
        const STRICT: i16 = 6;
        let cases = [
            // Second, version, partitions, whether they are admitted, and the throttle time.
            (0.0, STRICT, 11, true, 0),
            (0.0, STRICT, 3, true, 0),
            (0.0, STRICT, 1, false, 3_000),
            (1.5, STRICT, 1, false, 1_500),
            (1.5, OLD, 1, true, 2_500),
            (4.0, STRICT, 1, true, 0),
            (4.0, OLD, 1, true, 2_000),
            (100.0, OLD, 11, true, 0),
            (100.0, OLD, 10_000, true, 10_000_000),
            (3_700.0, STRICT, 1, false, 6_400_000),
            // The bucket has expired.
            (3_700.1, STRICT, 11, true, 0),
            (3_700.1, STRICT, 1, true, 0),
            (3_700.1, STRICT, 1, false, 1_000),
        ];
        let (image, mut quotas) = (image_with(&[(Some("alice"), None, 1.0)]), quotas());
        for (number, (second, version, partitions, is_admitted, throttle_ms)) in
            cases.iter().enumerate()
        {
            let now = Instant::ZERO + Duration::from_secs_f64(*second);
            let frame = frame(&CreateTopicsRequest::default(), "app", *version);
            let mut quota = quotas.quota_for(now, &image, "alice", &frame);
            assert_eq!(quota.take(*partitions).is_ok(), *is_admitted, "case {number}");
            assert_eq!(quota.throttle_time_ms(), *throttle_ms, "case {number}");
            // Other users have no quota.
            assert!(quotas.quota_for(now, &image, "bob", &frame).limit.is_none());
        }
    }

    #[test]
    fn a_raised_rate_applies_since_the_last_use() {
        let (mut quotas, frame) = (quotas(), frame(&CreateTopicsRequest::default(), "app", 7));
        let admitted = [(0, 0.01), (60, 0.01), (61, 10.0)].map(|(second, rate)| {
            let now = Instant::ZERO + Duration::from_secs(second);
            let image = image_with(&[(Some("alice"), None, rate)]);
            quotas.quota_for(now, &image, "alice", &frame).take(500).is_ok()
        });
        assert_eq!(admitted, [true, false, true]);
    }

    #[test]
    fn topic_and_partition_changes_are_charged_and_throttled() {
        let image = image_with(&[(None, Some("app"), 1.0)]);
        let topic = |name: &str, num_partitions| CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let (mut quotas, mut random) = (quotas(), Random::new(1));
        let mut create = |quotas: &mut MutationQuotas, topics, validate_only| {
            let request = CreateTopicsRequest { topics, validate_only, ..Default::default() };
            let frame = frame(&request, "app", 7);
            let quota = &mut quotas.quota_for(Instant::ZERO, &image, "alice", &frame);
            crate::create_topics(&params(), &image, &mut random, quota, &request)
        };
        // An invalid topic is free, but `validate_only` is charged.
        create(&mut quotas, vec![topic("bad name", 100), topic("tried", 6)], true);
        let created = create(&mut quotas, vec![topic("a", 6), topic("b", 1)], false);
        let codes: Vec<_> = created.response.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(codes, [ErrorCode::NONE, ErrorCode::THROTTLING_QUOTA_EXCEEDED]);
        let message = created.response.topics[1].error_message.as_deref();
        assert_eq!(message, Some("Throttling quota exceeded."));
        assert_eq!(created.response.throttle_time_ms, 1_000);

        let image = after(&image, &created.records);
        let request =
            DeleteTopicsRequest { topic_names: vec!["a".into()], ..DeleteTopicsRequest::default() };
        let mut delete = |second, version| {
            let now = Instant::ZERO + Duration::from_secs(second);
            let frame = frame(&request, "app", version);
            let quota = &mut quotas.quota_for(now, &image, "alice", &frame);
            let proposal = crate::delete_topics(&params(), &image, quota, &request, version);
            let response = proposal.response;
            (response.responses[0].error_code, response.throttle_time_ms, proposal.records.len())
        };
        assert_eq!(delete(0, 5), (ErrorCode::THROTTLING_QUOTA_EXCEEDED, 1_000, 0));
        assert_eq!(delete(0, 4), (ErrorCode::NONE, 7_000, 1));
        assert_eq!(delete(7, 5), (ErrorCode::NONE, 0, 1));

        let mut add = |second, count, version| {
            let name = "a".into();
            let topics = vec![CreatePartitionsTopic {
                name,
                count,
                assignments: None,
                ..Default::default()
            }];
            let request = CreatePartitionsRequest { topics, ..CreatePartitionsRequest::default() };
            let now = Instant::ZERO + Duration::from_secs(second);
            let frame = frame(&request, "app", version);
            let quota = &mut quotas.quota_for(now, &image, "alice", &frame);
            let response =
                crate::create_partitions(&image, &mut Random::new(1), quota, &request).response;
            (response.results[0].error_code, response.throttle_time_ms)
        };
        assert_eq!(add(7, 8, 3), (ErrorCode::THROTTLING_QUOTA_EXCEEDED, 6_000));
        assert_eq!(add(7, 8, 2), (ErrorCode::NONE, 8_000));
        assert_eq!(add(7, 5, 2), (ErrorCode::INVALID_PARTITIONS, 0));
    }

    #[test]
    fn the_least_recently_used_bucket_without_a_debt_is_evicted() {
        let (image, mut quotas) = (image_with(&[(None, Some("*"), 1.0)]), quotas());
        for index in 0..=BUCKETS_MAX as u64 {
            let frame = frame(&CreateTopicsRequest::default(), &format!("app-{index}"), 7);
            let now = Instant::from_nanos(index);
            let partitions = if index == 0 { 1_000 } else { 1 };
            let mut quota = quotas.quota_for(now, &image, "alice", &frame);
            quota.take(partitions).expect("a new bucket is full");
        }
        assert_eq!(quotas.buckets.len(), BUCKETS_MAX);
        let entity = |id: &str| Entity { user: None, client_id: Some(id.into()) };
        let is_kept =
            ["app-0", "app-1", "app-2"].map(|id| quotas.buckets.contains_key(&entity(id)));
        assert_eq!(is_kept, [true, false, true]);
    }
}
