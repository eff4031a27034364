//! Kafka's built-in config providers (KIP-421), which keep secrets out of `server.properties`.
#![allow(clippy::disallowed_methods)] // This runs before the machines start.

use std::fs;
use std::path::Path;

use config::Pairs;
use regex::{Captures, Regex};

/// An unresolved placeholder must not become a password or a user name.
const SECURITY_WORDS: [&str; 4] = ["ssl.", "sasl.", "delegation.token.", "super.users"];

/// Replaces each `${PROVIDER:[PATH:]KEY}` of a provider in `config.providers`. As in Kafka, one
/// that cannot be resolved stays as it is, except that this is an error in a security setting.
pub(crate) fn resolve(pairs: Pairs) -> Result<Pairs, String> {
    let Some(providers) = pairs.get("config.providers") else { return Ok(pairs) };
    let placeholder = Regex::new(r"\$\{([^}:]*):(?:([^}:]*):)?([^}]*)\}").expect("a valid pattern");
    let mut resolved = Pairs::new();
    for (name, value) in &pairs {
        let mut failure = None;
        let value = placeholder.replace_all(value, |found: &Captures<'_>| {
            if providers.split(',').any(|provider| provider.trim() == &found[1]) {
                let path = found.get(2).map_or("", |path| path.as_str());
                match look_up(&pairs, &found[1], Path::new(path), &found[3]) {
                    Ok(value) => return value,
                    Err(cause) => failure = Some(format!("{:?} in {name}: {cause}", &found[0])),
                }
            }
            found[0].to_owned()
        });
        if let Some(failure) = failure {
            if SECURITY_WORDS.iter().any(|word| name.contains(word)) {
                return Err(format!("cannot resolve {failure}"));
            }
            tracing::warn!("cannot resolve {failure}");
        }
        resolved.insert(name.clone(), value.into_owned());
    }
    Ok(resolved)
}

fn look_up(
    pairs: &Pairs,
    provider: &str,
    path: &Path,
    key: &str,
) -> Result<String, Box<dyn std::error::Error>> {
    let setting =
        |name| pairs.get(&format!("config.providers.{provider}.{name}")).map(|it| it.trim());
    let read = |path: &Path| {
        let path = path.canonicalize()?;
        let contains =
            |root: &str| fs::canonicalize(root.trim()).is_ok_and(|it| path.starts_with(it));
        match setting("param.allowed.paths").filter(|roots| !roots.is_empty()) {
            Some(roots) if !roots.split(',').any(contains) => {
                Err(std::io::Error::other("outside allowed.paths"))
            }
            _ => fs::read_to_string(&path),
        }
    };
    let class = setting("class").unwrap_or_default();
    match class.strip_prefix("org.apache.kafka.common.config.provider.") {
        Some("FileConfigProvider") => {
            // This file is UTF-8, while the parser reads Latin-1 with escapes.
            let escape = |unit: u16| match u8::try_from(unit) {
                Ok(byte) => vec![byte],
                Err(_) => format!("\\u{unit:04x}").into_bytes(),
            };
            let text: Vec<u8> = read(path)?.encode_utf16().flat_map(escape).collect();
            Ok(config::parse_properties(&text)?.remove(key).ok_or("the file has no such key")?)
        }
        Some("DirectoryConfigProvider") => Ok(read(&path.join(key))?),
        Some("EnvVarConfigProvider") => {
            let allowed = setting("param.allowlist.pattern").unwrap_or(".*");
            if !Regex::new(&format!("^(?:{allowed})$"))?.is_match(key) {
                return Err("outside allowlist.pattern".into());
            }
            Ok(std::env::var(key).map_err(|_| "the variable is not set")?)
        }
        _ => Err(format!("config.providers.{provider}.class={class} cannot be loaded").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_in_security_settings_are_resolved_or_rejected() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("f"), "k=é€").unwrap();
        for (class, parameter, value, expected) in [
            ("File", "", "<${p:DIR/f:k}${other:k}>", Ok("<é€${other:k}>")),
            ("File", "", "${p:DIR/f:x}", Err("no such key")),
            ("Directory", "allowed.paths=DIR", "${p:DIR:f}", Ok("k=é€")),
            ("Directory", "allowed.paths=DIR/f", "${p:DIR:.}", Err("allowed.paths")),
            ("EnvVar", "", "${p:PATH}", Ok(&*std::env::var("PATH").unwrap())),
            ("EnvVar", "allowlist.pattern=P", "${p:PATH}", Err("allowlist.pattern")),
            ("Vault", "", "${p:k}", Err("config.providers.p.class")),
        ] {
            let file = format!(
                "config.providers=p\nconfig.providers.p.param.{parameter}\nssl.key.password={value}
                config.providers.p.class=org.apache.kafka.common.config.provider.{class}\
                ConfigProvider"
            );
            let file = file.replace("DIR", directory.path().to_str().unwrap());
            let result = resolve(config::parse_properties(file.as_bytes()).unwrap());
            match expected {
                Ok(value) => assert_eq!(result.unwrap()["ssl.key.password"], value),
                Err(cause) => assert!(result.unwrap_err().contains(cause), "{cause}"),
            }
        }
    }
}
