//! UpdateFeatures (`FeatureControlManager`).

use base::SortedMap;
use metadata::{
    Feature, Image, KRAFT_VERSION, METADATA_VERSION, MetadataVersion, Resource, ResourceType,
    VersionRange, VersionedRecord,
};
use protocol::update_features_request::FeatureUpdateKey;
use protocol::update_features_response::UpdatableFeatureResult;
use protocol::{
    ConfigRecord, ErrorCode, FeatureLevelRecord, NoOpRecord, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

use crate::outcome::v0;
use crate::params::Params;
use crate::{ApiError, Proposal};

const ELR: &str = "eligible.leader.replicas.version";

/// `FeatureUpdate.UpgradeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UpgradeType {
    Upgrade,
    SafeDowngrade,
    UnsafeDowngrade,
}

/// Access to `kraft.version`, which Raft stores in control records.
#[derive(derive_more::Debug)]
#[debug("QuorumVersion {{ level: {level:?}, .. }}")]
pub struct QuorumVersion<'a> {
    /// The current level.
    pub level: i16,
    /// Upgrades to a level, or only validates the upgrade if the flag is true.
    pub raise: &'a mut dyn FnMut(i16, bool) -> Result<(), ApiError>,
}

/// Handles UpdateFeatures. One invalid update fails all of them.
pub fn update_features(
    params: &Params,
    image: &Image,
    mut quorum: QuorumVersion<'_>,
    request: &UpdateFeaturesRequest,
) -> Proposal<UpdateFeaturesResponse> {
    let mut proposed: SortedMap<String, i16> = image
        .features()
        .iter()
        .map(|(name, level)| (name.to_string(), *level))
        .collect::<SortedMap<_, _>>();
    for update in &request.feature_updates {
        proposed.insert(update.feature.to_string(), update.max_version_level);
    }
    let mut records = elr_safety_records(params, image, request);
    // The last update of a repeated feature wins.
    let numbered = request.feature_updates.iter().enumerate();
    let last = numbered
        .clone()
        .map(|(index, update)| (&*update.feature, index))
        .collect::<SortedMap<_, _>>();
    for (_, update) in numbered.filter(|(index, update)| last[&*update.feature] == *index) {
        match update_one(params, image, &mut quorum, update, &proposed) {
            Ok(record) => records.extend(record),
            Err(error) => return Proposal::no_records(failed(error)),
        }
    }
    let raised = proposed.get(KRAFT_VERSION.name).filter(|level| **level > quorum.level);
    if let Some(level) = raised.filter(|_| !request.validate_only)
        && let Err(error) = (quorum.raise)(*level, false)
    {
        return Proposal::no_records(failed(error));
    }
    let results = request.feature_updates.iter().map(|update| UpdatableFeatureResult {
        feature: update.feature.clone(),
        // Kafka sends the error code's name on success.
        error_message: Some("NONE".into()),
        ..UpdatableFeatureResult::default()
    });
    let response = UpdateFeaturesResponse {
        error_message: None,
        results: results.collect(),
        ..UpdateFeaturesResponse::default()
    };
    if request.validate_only {
        Proposal::no_records(response)
    } else {
        Proposal::new(records, response)
    }
}

fn failed(error: ApiError) -> UpdateFeaturesResponse {
    let message = format!("No feature was updated. {}", error.message.unwrap_or_default());
    UpdateFeaturesResponse {
        error_code: error.code,
        error_message: Some(message.into()),
        ..UpdateFeaturesResponse::default()
    }
}

fn update_one(
    params: &Params,
    image: &Image,
    quorum: &mut QuorumVersion<'_>,
    update: &FeatureUpdateKey,
    proposed: &SortedMap<String, i16>,
) -> Result<Option<VersionedRecord>, ApiError> {
    let (name, level) = (&*update.feature, update.max_version_level);
    let reject = |message: String| {
        let message = format!("Cannot set {name} to {level}: {message}");
        Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message))
    };
    let upgrade_type = match (update.allow_downgrade, update.upgrade_type) {
        (true, _) | (_, 2) => UpgradeType::SafeDowngrade,
        (_, 1) => UpgradeType::Upgrade,
        (_, 3) => UpgradeType::UnsafeDowngrade,
        _ => {
            return reject("the upgrade type is undefined.".to_owned());
        }
    };
    let current = match name {
        METADATA_VERSION => image.metadata_version().level(),
        _ if name == KRAFT_VERSION.name => quorum.level,
        _ => image.feature_level(name),
    };
    if level < 0 {
        return reject("the level is negative.".to_owned());
    }
    if let Some(reason) = not_supported(params, image, name, level) {
        return reject(reason);
    }
    if level < current && upgrade_type == UpgradeType::Upgrade {
        return reject("that is a downgrade, and an upgrade was requested.".to_owned());
    }
    if level > current && upgrade_type != UpgradeType::Upgrade {
        return reject("that is an upgrade, and a downgrade was requested.".to_owned());
    }
    if name == METADATA_VERSION {
        return update_metadata_version(image, level, upgrade_type).map(Some);
    }
    if name == KRAFT_VERSION.name {
        // The NoOpRecord causes a new image, with which brokers publish the new level.
        let no_op = || Some(v0(NoOpRecord::default()));
        return match level {
            level if level < current => reject("it can only be upgraded.".to_owned()),
            level if level > current => (quorum.raise)(level, true).map(|()| no_op()),
            _ => Ok(no_op().filter(|_| upgrade_type == UpgradeType::Upgrade)),
        };
    }
    let Some(feature) = Feature::named(name) else {
        return reject(format!("there is no feature {name}."));
    };
    let version = proposed.get(METADATA_VERSION).copied().unwrap_or_default();
    if let Some(reason) = feature.lacks(level, version) {
        return reject(reason);
    }
    Ok(Some(level_record(name, level)))
}

/// An error message if a registered node does not support the level.
fn not_supported(params: &Params, image: &Image, name: &str, level: i16) -> Option<String> {
    let check = |node: String, range: Option<VersionRange>| match range {
        None | Some(VersionRange { min: 0, max: 0 }) => {
            (level != 0).then(|| format!("{node} lacks the feature."))
        }
        Some(range) if level != 0 && !(range.min..=range.max).contains(&level) => {
            let VersionRange { min, max } = range;
            Some(format!("{node} supports levels {min} to {max}."))
        }
        Some(_) => None,
    };
    let supported = metadata::supported_features();
    let own = supported.iter().find(|(feature, _)| *feature == name).map(|(_, range)| *range);
    let local = check(format!("controller {}", params.node), own);
    local.or_else(|| {
        let mut brokers = image.brokers().values();
        let of_broker = brokers.find_map(|broker| {
            check(format!("broker {}", broker.id), broker.features.get(name).copied())
        });
        let others = image.controllers().values().filter(|other| other.id != params.node);
        let of_controllers = || {
            others.clone().find_map(|other| {
                check(format!("controller {}", other.id), other.features.get(name).copied())
            })
        };
        of_broker.or_else(of_controllers)
    })
}

fn update_metadata_version(
    image: &Image,
    level: i16,
    upgrade_type: UpgradeType,
) -> Result<VersionedRecord, ApiError> {
    let reject = |message: String| Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message));
    let current = image.metadata_version();
    let Some(new) = MetadataVersion::of_level(level) else {
        let VersionRange { min, max } = MetadataVersion::range();
        return reject(format!("metadata.version {level} is outside {min} to {max}."));
    };
    if new < current && new.changes_metadata(current) {
        let reason = if upgrade_type == UpgradeType::UnsafeDowngrade {
            "unsafe downgrades are not implemented."
        } else {
            "metadata could be lost."
        };
        return reject(format!(
            "Cannot lower metadata.version from {} to {}: {reason}",
            current.level(),
            new.level()
        ));
    }
    Ok(level_record(METADATA_VERSION, level))
}

/// Enabling ELR requires a cluster-wide `min.insync.replicas` without per-broker overrides.
fn elr_safety_records(
    params: &Params,
    image: &Image,
    request: &UpdateFeaturesRequest,
) -> Vec<VersionedRecord> {
    let enables =
        |update: &FeatureUpdateKey| &*update.feature == ELR && update.max_version_level > 0;
    if image.has_elr() || !request.feature_updates.iter().any(enables) {
        return Vec::new();
    }
    let set = |broker: &str, value: Option<String>| {
        v0(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: broker.into(),
            name: crate::configs::MIN_ISR.into(),
            value: value.map(Into::into),
            ..ConfigRecord::default()
        })
    };
    let mut records = Vec::new();
    if image.config(&Resource::all_brokers(), crate::configs::MIN_ISR).is_none() {
        let static_value = params.config.settings().get(crate::configs::MIN_ISR);
        records
            .push(set("", Some(static_value.and_then(config::Value::to_text).unwrap_or_default())));
    }
    for (resource, configs) in image.all_configs().iter() {
        let is_broker = resource.resource_type == ResourceType::Broker && !resource.name.is_empty();
        if is_broker && configs.contains_key(crate::configs::MIN_ISR) {
            records.push(set(&resource.name, None));
        }
    }
    records
}

fn level_record(name: &str, feature_level: i16) -> VersionedRecord {
    v0(FeatureLevelRecord { name: name.into(), feature_level, ..FeatureLevelRecord::default() })
}
