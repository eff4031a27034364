//! Parses `--add-scram`, with the syntax of Kafka's `ScramParser`.

use base::{Random, SortedMap};
use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use protocol::UserScramCredentialRecord;
use sasl::{SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramMechanism};

use super::FormatError;

/// As lenient as Java's decoder.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// The length of a generated salt.
const SALT_BYTES: usize = 16;
const SYNTAX: &str = "expected MECHANISM=[key=value,...]";

/// The record for `SCRAM-SHA-256=[name=alice,password=secret]`. `iterations` and `salt` are
/// optional, and `saltedpassword` can replace `password`. Errors never repeat a secret.
pub(super) fn credential(
    argument: &str,
    random: &mut Random,
) -> Result<UserScramCredentialRecord, FormatError> {
    let (name, list) = argument.trim().split_once('=').ok_or_else(|| invalid(SYNTAX))?;
    let mechanism = ScramMechanism::of_name(name)
        .ok_or_else(|| invalid("the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512"))?;
    let list = list.strip_prefix('[').and_then(|list| list.strip_suffix(']'));
    let list = list.ok_or_else(|| invalid(SYNTAX))?;
    let mut settings = settings(list)?;

    let user = settings.remove("name");
    let user = user.ok_or_else(|| invalid("name is missing"))?;
    let salt = settings.remove("salt").map(|text| decode("salt", text)).transpose()?;
    let iterations =
        settings.remove("iterations").map_or(Ok(SCRAM_ITERATIONS_MIN), parse_iterations)?;
    let secret = match (settings.remove("password"), settings.remove("saltedpassword")) {
        (Some(password), _) => Secret::Password(password),
        (None, Some(_)) if salt.is_none() => {
            return Err(invalid("saltedpassword needs its salt"));
        }
        (None, Some(salted)) => Secret::Salted(decode("saltedpassword", salted)?),
        (None, None) => {
            let message = "password or saltedpassword is required";
            return Err(invalid(message));
        }
    };
    if !settings.is_empty() {
        let unknown: Vec<&str> = settings.into_keys().collect();
        return Err(invalid(&format!("unknown keys {unknown:?}")));
    }

    let salt = salt.unwrap_or_else(|| {
        let mut salt = vec![0; SALT_BYTES];
        random.fill(&mut salt);
        salt
    });
    let salted = match secret {
        Secret::Password("") => Vec::new(),
        Secret::Password(text) => mechanism.salted_password(text.as_bytes(), &salt, iterations),
        Secret::Salted(salted) => salted,
    };
    if salted.is_empty() {
        return Err(invalid("the password is empty"));
    }
    let (stored_key, server_key) = mechanism.keys(&salted);
    Ok(UserScramCredentialRecord {
        name: user.into(),
        mechanism: mechanism.code(),
        salt: salt.into(),
        stored_key,
        server_key,
        iterations,
        ..UserScramCredentialRecord::default()
    })
}

/// How the password was given.
enum Secret<'a> {
    Password(&'a str),
    Salted(Vec<u8>),
}

fn invalid(message: &str) -> FormatError {
    FormatError(format!("--add-scram: {message}."))
}

/// Splits a list into keys and optionally quoted values. Trailing commas are ignored.
fn settings(list: &str) -> Result<SortedMap<&str, &str>, FormatError> {
    let settings = list.trim_end_matches(',');
    if settings.is_empty() && !list.is_empty() {
        return Ok(SortedMap::new());
    }
    let pair = |setting| {
        let pair = str::split_once(setting, '=');
        let (name, value) = pair.ok_or_else(|| invalid(SYNTAX))?;
        let bare = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
        Ok((name, bare.unwrap_or(value)))
    };
    settings.split(',').map(pair).collect()
}

fn decode(key: &str, text: &str) -> Result<Vec<u8>, FormatError> {
    BASE64.decode(text).map_err(|_| invalid(&format!("{key} is not valid Base64")))
}

fn parse_iterations(text: &str) -> Result<i32, FormatError> {
    let (min, max) = (SCRAM_ITERATIONS_MIN, SCRAM_ITERATIONS_MAX);
    let iterations = text.parse().ok().filter(|count| (min..=max).contains(count));
    iterations.ok_or_else(|| invalid(&format!("iterations must be from {min} to {max}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kafka 4.4.0 rejects each of these too.
    #[test]
    fn invalid_arguments_are_rejected() {
        let iterations = "iterations must be from 4096 to 16384";
        for (rest, expected) in [
            ("", SYNTAX),
            ("X=[a]", "the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512"),
            ("=a", SYNTAX),
            ("=[a", SYNTAX),
            ("=[a]", SYNTAX),
            ("=[]", SYNTAX),
            ("=[,]", "name is missing"),
            ("=[name=a]", "password or saltedpassword is required"),
            ("=[name=a,password=]", "the password is empty"),
            ("=[name=a,password=b,iterations=4095]", iterations),
            ("=[name=a,password=b,iterations=16385]", iterations),
            ("=[name=a,password=b,iterations=x]", iterations),
            ("=[name=a,password=b,salt=*]", "salt is not valid Base64"),
            ("=[name=a,saltedpassword=b]", "saltedpassword needs its salt"),
            ("=[name=a,saltedpassword=*,salt=bbb]", "saltedpassword is not valid Base64"),
            ("=[name=a,password=b, x=y,b=]", r#"unknown keys [" x", "b"]"#),
        ] {
            let found = credential(&format!("SCRAM-SHA-256{rest}"), &mut Random::new(1));
            assert_eq!(found.expect_err(rest).to_string(), format!("--add-scram: {expected}."));
        }
    }

    #[test]
    fn a_missing_salt_is_generated() {
        let mut random = Random::new(1);
        let mut salt = || {
            let record = credential("SCRAM-SHA-512=[name=a,password=\"b c\"]", &mut random);
            record.expect("valid argument").salt
        };
        let first = salt();
        assert!(first.len() == SALT_BYTES && first != salt());
    }
}
