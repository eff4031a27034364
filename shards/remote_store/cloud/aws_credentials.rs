//! Selects the source of S3 credentials: the settings, or the sources of the AWS SDK in its order.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};

use super::credential_file::CredentialFile;
use crate::options::Options;

const KEY_ID: &str = "storage.aws.access.key.id";
const SECRET: &str = "storage.aws.secret.access.key";
const FILE: &str = "storage.aws.credentials.file";
const CLASS: &str = "storage.aws.credentials.provider.class";
const PACKAGE: &str = "software.amazon.awssdk.auth.credentials.";

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) enum Source {
    Anonymous,
    Keys(AwsCredentialProvider),
    /// The settings with which `object_store` asks a service for temporary keys.
    Service(Vec<(Key, String)>),
}

pub(super) fn source(options: &Options, environment: Environment<'_>) -> Result<Source, String> {
    options.exclusive(&[KEY_ID, FILE, CLASS])?;
    if options.credential(KEY_ID)?.or(options.credential(SECRET)?).is_some() {
        return Ok(fixed(AwsCredential {
            key_id: options.require(KEY_ID)?.to_owned(),
            secret_key: options.require(SECRET)?.to_owned(),
            token: options.get("storage.aws.session.token").map(str::to_owned),
        }));
    }
    if let Some(path) = options.credential(FILE)? {
        let file = CredentialFile::open(path, Box::new(parse_properties));
        return Ok(Source::Keys(file.map_err(|error| options.error(FILE, error))?));
    }
    let environment = &|name: &str| environment(name).filter(|it| !it.is_empty());
    let Some(class) = options.get(CLASS) else { return default_chain(environment) };
    let name = class.strip_prefix(PACKAGE).and_then(|it| it.strip_suffix("CredentialsProvider"));
    let found = match name {
        Some("Default") => return default_chain(environment),
        Some("Anonymous") => Some(Source::Anonymous),
        Some("EnvironmentVariable") => variables(environment),
        Some("WebIdentityTokenFile") => web_identity(environment),
        Some("Profile") => profile(environment),
        Some("Container") => container(environment)?,
        Some("InstanceProfile") => instance(environment),
        _ => return Err(options.error(CLASS, format!("{class:?} is not built in"))),
    };
    found.ok_or_else(|| options.error(CLASS, format!("{class} finds no credentials")))
}

fn default_chain(environment: Environment<'_>) -> Result<Source, String> {
    let local = variables(environment).or_else(|| web_identity(environment));
    let local = local.or_else(|| profile(environment));
    if local.is_none() && environment("AWS_PROFILE").is_some() {
        return Err("AWS_PROFILE must name a profile with keys in the credentials file".to_owned());
    }
    let found = match local {
        Some(source) => Some(source),
        None => container(environment)?.or_else(|| instance(environment)),
    };
    found.ok_or_else(|| "neither the settings nor the environment have S3 credentials".to_owned())
}

fn fixed(credential: AwsCredential) -> Source {
    Source::Keys(Arc::new(StaticCredentialProvider::new(credential)))
}

/// `get` takes the names of a credentials file.
fn keys(get: impl Fn(&str) -> Option<String>) -> Option<AwsCredential> {
    let get = |name| get(name).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
    Some(AwsCredential {
        key_id: get("aws_access_key_id")?,
        secret_key: get("aws_secret_access_key")?,
        token: get("aws_session_token"),
    })
}

fn parse_properties(bytes: &[u8]) -> Option<AwsCredential> {
    let pairs = config::parse_properties(bytes).ok()?;
    keys(|name| {
        let key = name.replace('_', ".");
        pairs.get(&format!("rsm.config.storage.{key}")).or(pairs.get(&key)).cloned()
    })
}

fn variables(environment: Environment<'_>) -> Option<Source> {
    keys(|name| environment(&name.to_uppercase())).map(fixed)
}

fn web_identity(environment: Environment<'_>) -> Option<Source> {
    let mut settings = vec![
        (Key::WebIdentityTokenFile, environment("AWS_WEB_IDENTITY_TOKEN_FILE")?),
        (Key::RoleArn, environment("AWS_ROLE_ARN")?),
    ];
    settings.extend(environment("AWS_ROLE_SESSION_NAME").map(|it| (Key::RoleSessionName, it)));
    settings.extend(environment("AWS_ENDPOINT_URL_STS").map(|it| (Key::StsEndpoint, it)));
    Some(Source::Service(settings))
}

fn profile(environment: Environment<'_>) -> Option<Source> {
    let path = environment("AWS_SHARED_CREDENTIALS_FILE")
        .or_else(|| Some(environment("HOME")? + "/.aws/credentials"))?;
    let header = format!("[{}]", environment("AWS_PROFILE").as_deref().unwrap_or("default"));
    let parse = move |bytes: &[u8]| {
        let lines = str::from_utf8(bytes).ok()?.lines().map(str::trim);
        let lines = lines.skip_while(|it| *it != header).skip(1);
        let pairs = lines.take_while(|it| !it.starts_with('[')).filter_map(|it| it.split_once('='));
        keys(|name| pairs.clone().find(|it| it.0.trim() == name).map(|it| it.1.to_owned()))
    };
    Some(Source::Keys(CredentialFile::open(path, Box::new(parse)).ok()?))
}

/// A container that names its own credentials must not get those of the machine instead.
fn container(environment: Environment<'_>) -> Result<Option<Source>, String> {
    let get = |name| environment(&format!("AWS_CONTAINER_{name}"));
    let settings = match (get("CREDENTIALS_RELATIVE_URI"), get("CREDENTIALS_FULL_URI")) {
        (Some(uri), _) => vec![(Key::ContainerCredentialsRelativeUri, uri)],
        (None, Some(uri)) => {
            let file = get("AUTHORIZATION_TOKEN_FILE").ok_or(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            )?;
            vec![
                (Key::ContainerCredentialsFullUri, uri),
                (Key::ContainerAuthorizationTokenFile, file),
            ]
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(Source::Service(settings)))
}

fn instance(environment: Environment<'_>) -> Option<Source> {
    let disabled = environment("AWS_EC2_METADATA_DISABLED");
    let endpoint = environment("AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let settings = Vec::from_iter(endpoint.map(|it| (Key::MetadataEndpoint, it)));
    disabled.is_none_or(|it| !it.eq_ignore_ascii_case("true")).then_some(Source::Service(settings))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud::wait;

    /// The key id, or the settings of the service. No client is built, so nothing is contacted.
    fn selected(class: &str, variables: &[(&str, &str)]) -> String {
        let class = format!("{PACKAGE}{class}CredentialsProvider");
        let environment = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned());
        match source(&Options::new("", &[(CLASS, &class)]), &environment) {
            Ok(Source::Keys(keys)) => wait(keys.get_credential()).ok().unwrap().key_id.clone(),
            Ok(Source::Service(settings)) => settings.into_iter().map(|it| it.1).collect(),
            Ok(Source::Anonymous) => "anonymous".to_owned(),
            Err(error) => error,
        }
    }

    #[test]
    fn sources_are_tried_in_order_unless_a_class_selects_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "[half]\naws_access_key_id=half\n\
            [default]\naws_access_key_id = profile\naws_secret_access_key = s\n";
        std::fs::write(&file, text).unwrap();
        let all = [
            ("AWS_ACCESS_KEY_ID", "variable"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "web"),
            ("AWS_SHARED_CREDENTIALS_FILE", file.path().to_str().unwrap()),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "container"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "instance"),
            ("AWS_SECRET_ACCESS_KEY", "s"),
            ("AWS_ROLE_ARN", "-role"),
        ];
        let order = [
            ("EnvironmentVariable", "variable"),
            ("WebIdentityTokenFile", "web-role"),
            ("Profile", "profile"),
            ("Container", "container"),
            ("InstanceProfile", "instance"),
        ];
        for (index, (class, expected)) in order.into_iter().enumerate() {
            assert_eq!(selected("Default", &all[index..]), expected);
            assert_eq!(selected(class, &all), expected);
        }
        assert!(selected("EnvironmentVariable", &all[1..]).ends_with("finds no credentials"));
        let full = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "pod"), all[4]];
        assert!(selected("Default", &full).ends_with("AUTHORIZATION_TOKEN_FILE"));
        let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "-token");
        assert_eq!(selected("Default", &[full[0], full[1], token]), "pod-token");
        assert!(selected("Own", &all).ends_with("OwnCredentialsProvider\" is not built in"));
        assert!(selected("Default", &[all[2], ("AWS_PROFILE", "half")]).starts_with("AWS_PROFILE"));
        assert!(selected("Default", &[("AWS_EC2_METADATA_DISABLED", "true")]).contains("neither"));
    }

    #[test]
    fn incomplete_keys_do_not_select_another_source() {
        for pairs in [&[(KEY_ID, "a")][..], &[(SECRET, "a")], &[(KEY_ID, ""), (SECRET, "")]] {
            let error = source(&Options::new("", pairs), &|_| None).err().unwrap();
            assert!(error.ends_with("needs a value"), "{error}");
        }
    }
}
