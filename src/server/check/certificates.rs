//! Reports the certificates and keys that a node would reject.

use std::path::PathBuf;

use config::BrokerConfig;

use super::Report;

const SUBJECT: &str = "security";

/// Startup stops at its first error, so this finds the listeners that it did not reach.
pub(super) fn check_stores(config: &BrokerConfig, first_error: &str, report: &mut Report) {
    for listener in config::tls_listeners(config) {
        match tls::Registry::load(vec![listener]) {
            Ok(registry) => warn(&registry.warnings(), report),
            Err(error) if first_error.contains(&error) => {}
            Err(error) => report.error(SUBJECT, &error),
        }
    }
}

pub(super) fn warn(warnings: &[String], report: &mut Report) {
    warnings.iter().for_each(|warning| report.warning(SUBJECT, warning));
}

/// Each chain must be admitted by at least one listener.
pub(super) fn check_clients(
    config: &BrokerConfig,
    registry: &tls::Registry,
    files: &[PathBuf],
    report: &mut Report,
) {
    let listeners = config::tls_listeners(config);
    for path in files.iter().map(|file| file.to_string_lossy()) {
        let mut is_admitted = false;
        for name in listeners.iter().map(|listener| &listener.name) {
            let Some(context) = registry.get(name).filter(|it| it.verifies_clients()) else {
                continue;
            };
            let result = context.check_client(&path);
            is_admitted |= result.is_ok();
            let text = format!("listener {}", name.escape_debug());
            match result {
                Ok(Some(user)) => {
                    report.ok("client", &format!("{text} admits {path:?} as {user:?}"))
                }
                Ok(None) => report.ok("client", &format!("{text} admits {path:?}")),
                Err(cause) => {
                    report.warning("client", &format!("{text} rejects {path:?}: {cause}"))
                }
            }
        }
        if !is_admitted {
            report.error("client", &format!("no listener with ssl.client.auth admits {path:?}"));
        }
    }
}
