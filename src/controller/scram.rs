//! AlterUserScramCredentials (`ScramControlManager`, KIP-554).

use base::Map;
use metadata::{Image, ScramUser};
use protocol::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ErrorCode,
    RemoveUserScramCredentialRecord, Str, UserScramCredentialRecord,
};
use sasl::{SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramMechanism};

use crate::outcome::{code_and_message, v0};
use crate::params::RECORDS_PER_REQUEST_MAX;
use crate::{ApiError, Proposal};

enum Alteration<'a> {
    Deletion(&'a ScramCredentialDeletion),
    Upsertion(&'a ScramCredentialUpsertion),
    Rejected(ApiError),
}

/// Handles AlterUserScramCredentials, with one result per user.
pub fn alter_scram_credentials(
    image: &Image,
    request: &AlterUserScramCredentialsRequest,
) -> Proposal<AlterUserScramCredentialsResponse> {
    let deletions = request.deletions.iter().map(|one| (&one.name, Alteration::Deletion(one)));
    let upsertions = request.upsertions.iter().map(|one| (&one.name, Alteration::Upsertion(one)));
    let mut alterations: Vec<(&Str, Alteration<'_>)> = Vec::new();
    let mut indexes: Map<&Str, usize> = Map::default();
    for (user, requested) in deletions.chain(upsertions) {
        let Some(index) = indexes.get(user) else {
            indexes.insert(user, alterations.len());
            let checked = check(image, user, &requested);
            alterations.push((user, checked.map_or_else(Alteration::Rejected, |()| requested)));
            continue;
        };
        let (_, before) = &mut alterations[*index];
        // The first error counts.
        if !matches!(before, Alteration::Rejected(_)) {
            let message = "The request lists this user twice.";
            *before = Alteration::Rejected(ApiError::new(ErrorCode::DUPLICATE_RESOURCE, message));
        }
    }
    if alterations.len() > RECORDS_PER_REQUEST_MAX {
        let error = || Err(ApiError::plain(ErrorCode::POLICY_VIOLATION));
        let results = alterations.iter().map(|(user, _)| user_result(user, error())).collect();
        return Proposal::no_records(AlterUserScramCredentialsResponse {
            results,
            ..Default::default()
        });
    }
    let (mut records, mut results) = (Vec::new(), Vec::new());
    for (user, alteration) in alterations {
        let result = match alteration {
            Alteration::Rejected(error) => Err(error),
            Alteration::Deletion(requested) => {
                records.push(v0(RemoveUserScramCredentialRecord {
                    name: user.clone(),
                    mechanism: requested.mechanism,
                    ..RemoveUserScramCredentialRecord::default()
                }));
                Ok(())
            }
            Alteration::Upsertion(requested) => {
                credential(requested).map(|record| records.push(v0(record)))
            }
        };
        results.push(user_result(user, result));
    }
    Proposal::new(records, AlterUserScramCredentialsResponse { results, ..Default::default() })
}

fn user_result(user: &Str, result: Result<(), ApiError>) -> AlterUserScramCredentialsResult {
    let (error_code, error_message) = code_and_message(result);
    let user = user.clone();
    AlterUserScramCredentialsResult { user, error_code, error_message, ..Default::default() }
}

fn check(image: &Image, user: &Str, requested: &Alteration<'_>) -> Result<(), ApiError> {
    let reject = |code: ErrorCode, message: &str| Err(ApiError::new(code, message));
    if !image.metadata_version().has_scram() {
        let message = "SCRAM needs metadata.version 3.5-IV2 or later.";
        return reject(ErrorCode::UNSUPPORTED_VERSION, message);
    }
    if user.is_empty() {
        return reject(ErrorCode::UNACCEPTABLE_CREDENTIAL, "A user name is required.");
    }
    let mechanism = match requested {
        Alteration::Deletion(requested) => requested.mechanism,
        Alteration::Upsertion(requested) => requested.mechanism,
        Alteration::Rejected(_) => return Ok(()),
    };
    if ScramMechanism::of_code(mechanism).is_none() {
        return reject(ErrorCode::UNSUPPORTED_SASL_MECHANISM, "The mechanism is undefined.");
    }
    match requested {
        Alteration::Upsertion(requested) if requested.iterations < SCRAM_ITERATIONS_MIN => {
            reject(ErrorCode::UNACCEPTABLE_CREDENTIAL, "The iteration count is below the minimum.")
        }
        Alteration::Upsertion(requested) if requested.iterations > SCRAM_ITERATIONS_MAX => {
            reject(ErrorCode::UNACCEPTABLE_CREDENTIAL, "The iteration count is above the maximum.")
        }
        Alteration::Deletion(_)
            if !image
                .credentials()
                .contains_key(&ScramUser { mechanism, name: (&**user).into() }) =>
        {
            let message = "The user has no such credential.";
            reject(ErrorCode::RESOURCE_NOT_FOUND, message)
        }
        _ => Ok(()),
    }
}

fn credential(requested: &ScramCredentialUpsertion) -> Result<UserScramCredentialRecord, ApiError> {
    let mechanism = ScramMechanism::of_code(requested.mechanism);
    let Some(mechanism) = mechanism.filter(|_| !requested.salted_password.is_empty()) else {
        // Kafka fails this way, because Java's HMAC rejects an empty key.
        return Err(ApiError::silent(ErrorCode::UNKNOWN_SERVER_ERROR));
    };
    let (stored_key, server_key) = mechanism.keys(&requested.salted_password);
    Ok(UserScramCredentialRecord {
        name: requested.name.clone(),
        mechanism: requested.mechanism,
        salt: requested.salt.clone(),
        stored_key,
        server_key,
        iterations: requested.iterations,
        ..UserScramCredentialRecord::default()
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::tests::harness::{after, image_with_brokers};

    const SALT: [u8; 4] = [1, 2, 3, 4];

    fn deletion(name: &str, mechanism: i8) -> ScramCredentialDeletion {
        ScramCredentialDeletion { name: name.into(), mechanism, ..Default::default() }
    }

    fn upsertion(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
        ScramCredentialUpsertion {
            name: name.into(),
            mechanism,
            iterations,
            salt: Bytes::copy_from_slice(&SALT),
            salted_password: Bytes::from_static(b"salted"),
            ..Default::default()
        }
    }

    /// A deletion (user, mechanism), upsertions (with iterations), Kafka 4.4.0's code, the message.
    type Case =
        (Option<(&'static str, i8)>, &'static [(&'static str, i8, i32)], ErrorCode, &'static str);

    #[rustfmt::skip] // A table.
    const CASES: [Case; 11] = {
        let twice = "The request lists this user twice.";
        let absent = "The user has no such credential.";
        let (none, bad) = (ErrorCode::NONE, ErrorCode::UNACCEPTABLE_CREDENTIAL);
        let (duplicate, not_found) = (ErrorCode::DUPLICATE_RESOURCE, ErrorCode::RESOURCE_NOT_FOUND);
        let unsupported = ErrorCode::UNSUPPORTED_SASL_MECHANISM;
        [
            (None, &[("new", 1, 4_096)], none, ""),
            (None, &[("new", 2, 16_384)], none, ""),
            (Some(("known", 1)), &[], none, ""),
            (None, &[("new", 1, 4_095)], bad, "The iteration count is below the minimum."),
            (None, &[("new", 1, 16_385)], bad, "The iteration count is above the maximum."),
            (None, &[("", 1, 4_096)], bad, "A user name is required."),
            (None, &[("new", 3, 4_096)], unsupported, "The mechanism is undefined."),
            (Some(("known", 2)), &[], not_found, absent),
            (Some(("known", 1)), &[("known", 2, 4_096)], duplicate, twice),
            (None, &[("new", 1, 4_096), ("new", 2, 4_096)], duplicate, twice),
            // The first error of a user counts.
            (Some(("known", 2)), &[("known", 2, 4_096)], not_found, absent),
        ]
    };

    #[test]
    fn alterations_are_validated() {
        let empty = image_with_brokers(&[]);
        let request = AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion("known", 1, 4_096)],
            ..Default::default()
        };
        let image = after(&empty, &alter_scram_credentials(&empty, &request).records);
        for (deleted, upserted, code, message) in CASES {
            let deletions = deleted.iter().map(|(name, mechanism)| deletion(name, *mechanism));
            let upsertions =
                upserted.iter().map(|(name, kind, rounds)| upsertion(name, *kind, *rounds));
            let request = AlterUserScramCredentialsRequest {
                deletions: deletions.collect(),
                upsertions: upsertions.collect(),
                ..Default::default()
            };
            let proposal = alter_scram_credentials(&image, &request);
            let [result] = &proposal.response.results[..] else { panic!("one result: {message}") };
            assert_eq!(result.error_message.as_deref().unwrap_or_default(), message);
            assert_eq!(result.error_code, code, "{message}");
            assert_eq!(proposal.records.len(), usize::from(message.is_empty()), "{message}");
        }
    }

    #[test]
    fn a_credential_is_deleted_for_one_mechanism() {
        let mut image = image_with_brokers(&[]);
        for request in [
            AlterUserScramCredentialsRequest {
                upsertions: vec![upsertion("a", 1, 4096), upsertion("b", 2, 8192)],
                ..Default::default()
            },
            AlterUserScramCredentialsRequest {
                deletions: vec![deletion("a", 1)],
                ..Default::default()
            },
        ] {
            image = after(&image, &alter_scram_credentials(&image, &request).records);
        }
        let left: Vec<_> = image.credentials().keys().map(|user| &*user.name).collect();
        assert_eq!(left, ["b"]);
    }
}
