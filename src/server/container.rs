//! `corelane container`: configures a node from the environment, formats it once and starts it.

mod bitnami;
mod defaults;
mod environment;

use std::path::Path;

use config::{BrokerConfig, Pairs};

use self::bitnami::Bitnami;
use self::environment::Environment;
use crate::cli::{BootstrapOptions, ContainerOptions};
use crate::configuration::{self, Warn};
use crate::{check, directories, format, local_node, output, start};

/// Where Kafka's image takes a properties file.
const MOUNTED_FILE: &str = "/mnt/shared/config/server.properties";
/// The id that Kafka's image uses without `CLUSTER_ID`. Nodes of one cluster must agree on it.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// How the first start formats the directories.
struct Formatting {
    is_enabled: bool,
    /// The id for new directories, unless `CLUSTER_ID` is set.
    cluster_id: Option<String>,
    options: BootstrapOptions,
}

pub(crate) fn run(options: &ContainerOptions) -> Result<(), String> {
    if let Some(first) = options.check_removal {
        let mut node = local_node::of(&config(options)?)?;
        // A hook has no volume.
        if node.cluster_id.is_empty() {
            node.cluster_id = std::env::var("CLUSTER_ID").unwrap_or_default();
        }
        commands::check_removal(node, first)?;
        output::print_line(&format!("The brokers from id {first} on have no replicas."));
        return Ok(());
    }
    let mut environment = Environment::from_process()?;
    if options.check {
        return check::check_node(|warn| Ok(load(options, &mut environment, warn)?.0));
    }
    let (log_levels, _flush_guard) = output::start_logging_at(environment.log_level())?;
    let (config, formatting) = load(options, &mut environment, &mut start::log_warning)?;
    config::warnings(&config).into_iter().for_each(start::log_warning);
    // Validation comes first, so that a faulty first start leaves the volume empty.
    let prepared = start::prepare(config, log_levels)?;
    let config = &prepared.plan.config;
    let cluster_id = environment.get("CLUSTER_ID");
    if formatting.options.ignore_formatted
        || (formatting.is_enabled && directories::are_new(config)?)
    {
        let fallback =
            directories::stored_ids(config).map(|it| it.cluster_id).or(formatting.cluster_id);
        let cluster_id = cluster_id.or(fallback.as_deref()).unwrap_or(DEFAULT_CLUSTER_ID);
        for line in format::with_options(config, cluster_id, &formatting.options)? {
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

/// The configuration that these options and the environment give a node, without its warnings.
pub(crate) fn config(options: &ContainerOptions) -> Result<BrokerConfig, String> {
    Ok(load(options, &mut Environment::from_process()?, &mut drop)?.0)
}

fn load(
    options: &ContainerOptions,
    environment: &mut Environment,
    warn: Warn<'_>,
) -> Result<(BrokerConfig, Formatting), String> {
    let bitnami = Bitnami::take_from(environment)?;
    let mut variables = environment.settings(&options.secrets, warn)?;
    let mounted = Some(Path::new(MOUNTED_FILE)).filter(|file| file.exists());
    let given = options.config.as_deref().or(mounted);
    let bitnami_file = bitnami.as_ref().and_then(Bitnami::file).filter(|_| given.is_none());
    if let Some(file) = &bitnami_file {
        bitnami::drop_overridden(&mut variables, file, warn);
    }
    let mut pairs = match given.or(bitnami_file.as_deref()) {
        Some(file) => configuration::read(file, warn)?,
        None => Pairs::new(),
    };
    pairs.extend(variables);
    let mut pairs = configuration::resolve(&pairs, warn)?;
    defaults::reject_zookeeper(&pairs)?;
    // Bitnami's image has no such default, so validation reports the missing roles.
    if bitnami.is_none() {
        defaults::add_single_node(&mut pairs, environment, options.bootstrap.standalone)?;
    }
    advertise(&mut pairs, &options.advertise)?;
    defaults::add_listeners(&mut pairs);
    defaults::add_directory(&mut pairs, |path| Path::new(path).exists());
    if options.broker_unless_voter {
        demote_unless_voter(&mut pairs);
    }
    let mut formatting =
        Formatting { is_enabled: true, cluster_id: None, options: options.bootstrap.clone() };
    if let Some(bitnami) = &bitnami {
        bitnami.add_formatting(&mut pairs, &mut formatting);
        if bitnami_file.is_none() {
            formatting.options.add_scram.extend(bitnami.add_security(&mut pairs, warn)?);
        }
    }
    defaults::add_blank_trust_store(&mut pairs, environment);
    Ok((configuration::checked(pairs).map_err(|error| error.to_string())?, formatting))
}

/// The items of a setting that is a list.
fn list(pairs: &Pairs, key: &str) -> Vec<String> {
    let items = pairs.get(key).into_iter().flat_map(|value| value.split(',')).map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn node_id(pairs: &Pairs) -> Option<&str> {
    pairs.get("node.id").or(pairs.get("broker.id")).map(|id| id.trim())
}

/// Adds the listeners that `--advertise` gives for this node.
fn advertise(pairs: &mut Pairs, by_node: &[(u32, String)]) -> Result<(), String> {
    let Some(id) = node_id(pairs).filter(|_| !by_node.is_empty()) else { return Ok(()) };
    let own = by_node.iter().filter(|(other, _)| id.parse() == Ok(*other));
    let own: Vec<String> = own.map(|(_, listener)| listener.clone()).collect();
    if own.is_empty() {
        return Err(format!("--advertise has no listener for node {id}"));
    }
    let all = [list(pairs, "advertised.listeners"), own].concat().join(",");
    pairs.insert("advertised.listeners".to_owned(), all);
    Ok(())
}

/// Makes a node that is missing from the static voters only a broker.
fn demote_unless_voter(pairs: &mut Pairs) {
    let voters = list(pairs, "controller.quorum.voters");
    let names = list(pairs, "controller.listener.names");
    let Some(id) = node_id(pairs) else { return };
    if voters.is_empty() || voters.iter().any(|it| it.split('@').next() == Some(id)) {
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

    pub(super) fn pairs(entries: &[(&str, &str)]) -> Pairs {
        entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_node_advertises_only_its_own_listener() {
        let advertised = |id| {
            let mut pairs = pairs(&[("node.id", id), ("advertised.listeners", "A://a:1")]);
            advertise(&mut pairs, &[(1, "B://b:1".to_owned()), (10, "B://b:10".to_owned())])?;
            Ok::<_, String>(pairs["advertised.listeners"].clone())
        };
        assert_eq!(advertised("1").unwrap(), "A://a:1,B://b:1");
        assert_eq!(advertised("10").unwrap(), "A://a:1,B://b:10");
        assert!(advertised("0").unwrap_err().contains("no listener for node 0"));
    }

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
