//! `corelane container`: configures a node from the environment, formats it once and starts it.

mod environment;

use std::path::Path;

use config::{BrokerConfig, Pairs};

use self::environment::Environment;
use crate::cli::ContainerOptions;
use crate::configuration::{self, Warn};
use crate::{check, directories, format, output, start};

/// Where Kafka's image takes a properties file.
const MOUNTED_FILE: &str = "/mnt/shared/config/server.properties";
/// The id that Kafka's image uses without `CLUSTER_ID`. Nodes of one cluster must agree on it.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

pub(crate) fn run(options: &ContainerOptions) -> Result<(), String> {
    let environment = Environment::of_process()?;
    if options.check {
        return check::check_node(|warn| load(options, &environment, warn));
    }
    let (log_levels, _lines) = output::start_logging_at(environment.log_level())?;
    let config = load(options, &environment, &mut start::log_warning)?;
    config::warnings(&config).into_iter().for_each(start::log_warning);
    // Validation comes first, so that a faulty first start leaves the volume empty.
    let prepared = start::prepare(config, log_levels)?;
    let config = &prepared.plan.config;
    let cluster_id = environment.get("CLUSTER_ID");
    if options.bootstrap.ignore_formatted || directories::are_new(config)? {
        let stored = stored_cluster_id(config);
        let cluster_id = cluster_id.or(stored.as_deref()).unwrap_or(DEFAULT_CLUSTER_ID);
        for line in format::with_options(config, cluster_id, &options.bootstrap)? {
            tracing::info!("{line}");
        }
    }
    let directories = directories::open(config)?;
    match cluster_id.filter(|id| *id != directories.cluster_id) {
        None => prepared.run(directories),
        Some(id) => Err(format!(
            "CLUSTER_ID is {id}, but {} belongs to cluster {}. Correct the variable or the volume",
            directories.metadata.path.display(),
            directories.cluster_id
        )),
    }
}

fn stored_cluster_id(config: &BrokerConfig) -> Option<String> {
    let paths = directories::paths(config);
    paths.iter().find_map(|path| Some(directories::read_if_formatted(path).ok()??.cluster_id))
}

fn load(
    options: &ContainerOptions,
    environment: &Environment,
    warn: Warn<'_>,
) -> Result<BrokerConfig, String> {
    let mounted = Some(Path::new(MOUNTED_FILE)).filter(|file| file.exists());
    let mut pairs = match options.config.as_deref().or(mounted) {
        Some(file) => configuration::read(file, warn)?,
        None => Pairs::new(),
    };
    pairs.extend(environment.settings(&options.secrets, warn)?);
    environment::add_defaults(&mut pairs, options.bootstrap.standalone, |path| {
        Path::new(path).is_dir()
    });
    let mut pairs = configuration::resolve(&pairs, warn)?;
    if options.broker_unless_voter {
        demote_unless_voter(&mut pairs);
    }
    configuration::checked(pairs).map_err(|error| error.to_string())
}

/// Makes a node that is missing from the static voters only a broker.
fn demote_unless_voter(pairs: &mut Pairs) {
    let list = |key: &str| -> Vec<String> {
        let items = pairs.get(key).into_iter().flat_map(|value| value.split(','));
        items.map(|item| item.trim().to_owned()).collect()
    };
    let (voters, names) = (list("controller.quorum.voters"), list("controller.listener.names"));
    let Some(id) = pairs.get("node.id").or(pairs.get("broker.id")) else { return };
    if voters.is_empty() || voters.iter().any(|it| it.split('@').next() == Some(id.trim())) {
        return;
    }
    pairs.insert("process.roles".to_owned(), "broker".to_owned());
    let is_of_broker = |entry: &&str| {
        let name = entry.split(':').next().unwrap_or_default().trim();
        !names.iter().any(|other| other.eq_ignore_ascii_case(name))
    };
    for key in ["listeners", "advertised.listeners"] {
        if let Some(value) = pairs.get_mut(key) {
            *value = value.split(',').filter(is_of_broker).collect::<Vec<_>>().join(",");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_keep_the_controller_role() {
        for (id, is_controller, listeners) in [(1, true, 2), (10, true, 2), (0, false, 1)] {
            let file = format!(
                "node.id={id}\nprocess.roles=broker,controller\ncontroller.listener.names=C\n\
                 controller.quorum.voters=1@a:2, 10@b:2\nlisteners=PLAINTEXT://:1, C://:2\n\
                 advertised.listeners=C://a:2,PLAINTEXT://a:1"
            );
            let mut pairs = config::parse_properties(file.as_bytes()).unwrap();
            demote_unless_voter(&mut pairs);
            let config = BrokerConfig::validated(pairs).unwrap();
            let found = (config.roles.controller, config.listeners.len());
            assert_eq!(found, (is_controller, listeners), "node {id}");
        }
    }
}
