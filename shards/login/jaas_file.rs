//! The JAAS file that a JVM option names.

use sasl::jaas::{self, Module};
use tls::SystemProperties;

pub(crate) const JAAS_FILE: &str = "java.security.auth.login.config";

/// The first of these sections in the JAAS file; `None` without a file.
pub(crate) fn section(
    java: &SystemProperties,
    names: &[&str],
) -> Result<Option<Vec<Module>>, String> {
    let Some(path) = java.path(JAAS_FILE) else { return Ok(None) };
    let read = || {
        let text = text_file::read(path).map_err(|error| error.to_string())?;
        let mut sections = jaas::parse_file(&text)?;
        let modules = names.iter().find_map(|name| sections.remove(*name));
        let mut modules = modules.ok_or(format!("no section {}", names.join(" or ")))?;
        for (key, value) in modules.iter_mut().flat_map(|module| &mut module.options) {
            *value = expand(java, value).ok_or(format!("{key} uses an unset system property"))?;
        }
        Ok(Some(modules))
    };
    read().map_err(|error: String| format!("JAAS file {path}: {error}"))
}

/// Replaces each `${KEY}`.
fn expand(java: &SystemProperties, mut text: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, rest)) = text.split_once("${")
        && let Some((key, after)) = rest.split_once('}')
    {
        expanded.extend([before, if key == "/" { key } else { java.get_even_if_empty(key)? }]);
        text = after;
    }
    Some(expanded + text)
}
