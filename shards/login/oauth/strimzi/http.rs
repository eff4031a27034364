//! The options for requests to the provider: timeouts, trust and credentials.

use std::time::Duration;

use config::Pairs;

use super::options::Options;
use crate::oauth::endpoint::{Endpoint, Request, Timeouts};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// A token that is an option's value, or in a file that is read for each use.
pub(super) enum Secret {
    Inline(String),
    File(Endpoint),
}

impl Secret {
    /// The file in `KEY.location`, or else the value of `key`.
    pub(super) fn of(options: Options<'_>, key: &str) -> Result<Option<Self>, String> {
        let location = format!("{key}.location");
        let Some(path) = options.get(&location) else {
            return Ok(options.get(key).map(Self::Inline));
        };
        let file = Self::File(Endpoint::File(path));
        file.read().map_err(|error| format!("{location}: {error}"))?;
        Ok(Some(file))
    }

    pub(super) fn read(&self) -> Result<String, String> {
        match self {
            Self::Inline(text) => Ok(text.clone()),
            Self::File(file) => Ok(file.read(&Request::default())?.trim().to_owned()),
        }
    }
}

/// The URL in `key`. Kafka's list of allowed URLs does not apply to Strimzi's handlers.
pub(super) fn endpoint(options: Options<'_>, key: &str) -> Result<Endpoint, String> {
    let timeout = |key| {
        options.seconds(key, 0).map(|timeout| match timeout.is_zero() {
            true => DEFAULT_TIMEOUT,
            false => timeout,
        })
    };
    let timeouts = Timeouts {
        connect: timeout("oauth.connect.timeout.seconds")?,
        read: timeout("oauth.read.timeout.seconds")?,
        limits_each_read: true,
    };
    let (url, tls) = (options.require(key)?, tls_properties(options)?);
    Endpoint::at(&url, timeouts, &tls, options.settings.java).map_err(|it| format!("{key}: {it}"))
}

/// A request without credentials or a body.
pub(super) fn request(options: Options<'_>) -> Result<Request, String> {
    let accepts_json = options.flag("oauth.include.accept.header", true)?;
    Ok(Request { accepts_json, ..Request::default() })
}

/// The `oauth.ssl.*` options that take effect, under Kafka's names.
pub(super) fn tls_properties(options: Options<'_>) -> Result<Pairs, String> {
    const INLINE: &str = "ssl.truststore.certificates";
    const LOCATION: &str = "ssl.truststore.location";
    const TYPE: &str = "ssl.truststore.type";
    const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
    let get = |key: &str| options.get(&format!("oauth.{key}"));
    let is_pem = get(TYPE).is_some_and(|it| it.eq_ignore_ascii_case("pem"));
    let mut keys = match (is_pem, get(INLINE), get(LOCATION)) {
        (_, None, None) => Vec::new(),
        (true, Some(_), _) => vec![INLINE, TYPE],
        (true, None, Some(_)) => vec![LOCATION, TYPE],
        (false, _, Some(_)) => vec![LOCATION, TYPE, "ssl.truststore.password"],
        (false, Some(_), None) => return Err(format!("oauth.{INLINE} needs oauth.{TYPE}=PEM")),
    };
    if let Some(&store) = keys.first() {
        // An empty value would select the default trust store.
        if get(store).is_some_and(|it| it.trim().is_empty()) {
            return Err(format!("oauth.{store} is empty"));
        }
        keys.push("ssl.secure.random.implementation");
    }
    keys.extend(get(HOST_CHECK).filter(String::is_empty).map(|_| HOST_CHECK));
    Ok(keys.into_iter().filter_map(|key| Some((key.to_owned(), get(key)?))).collect())
}
