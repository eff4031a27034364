//! `corelane profile`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use client::{BOOTSTRAP_SERVERS, Profiles, Result};

use crate::error::fatal;
use crate::parse::{self, Pair};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, row};

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    action: Action,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Saves the addresses and the client properties of a cluster under a name.
    Create(Create),
    /// Lists the profiles.
    List,
    /// Selects the profile for commands that name no cluster.
    Use {
        /// The profile.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Select no profile.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Deletes a profile with the credentials in it.
    Delete {
        /// The profile.
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Args)]
struct Create {
    /// The name of the profile.
    name: String,
    /// Brokers of the cluster, separated by commas [default: bootstrap.servers of the file].
    #[arg(short, long, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(value_parser = client::parse_address)]
    bootstrap_server: Vec<String>,
    /// Copy these Kafka client properties. Placeholders of config providers stay unresolved.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Set a client property (repeatable). Other users of this host can see arguments.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    set: Vec<Pair>,
    /// Overwrite the profile if it exists.
    #[arg(long)]
    replace: bool,
}

impl Options {
    pub(crate) fn run(&self) -> Result<Report> {
        let profiles = &Profiles::of_user();
        match &self.action {
            Action::Create(action) => action.run(profiles),
            Action::List => Ok(table(profiles, profiles.names()?.iter())?.into()),
            Action::Use { name, .. } => {
                profiles.select(name.as_deref())?;
                Ok(table(profiles, profiles.names()?.iter())?.into())
            }
            Action::Delete { name, confirmation } => {
                let table = table(profiles, [name].into_iter())?;
                if !confirmation.approves(&table, &format!("delete profile {name:?}"))? {
                    return Ok(plan::unapplied(table));
                }
                Ok(plan::applied(table, "deleted", &[profiles.delete(name)]))
            }
        }
    }
}

impl Create {
    fn run(&self, profiles: &Profiles) -> Result<Report> {
        let exists = profiles.path(&self.name)?.exists();
        if exists && !self.replace {
            return Err(fatal(format!("profile {:?} exists; --replace overwrites it", self.name)));
        }
        let file = self.command_config.as_deref().map(client::read_properties);
        let mut properties = file.transpose()?.unwrap_or_default();
        properties.extend(self.set.iter().cloned());
        if !self.bootstrap_server.is_empty() {
            properties.insert(BOOTSTRAP_SERVERS.to_owned(), self.bootstrap_server.join(","));
        }
        let list = properties.get(BOOTSTRAP_SERVERS).map_or("", String::as_str);
        if !config::has_placeholder(list)
            && client::parse_addresses(BOOTSTRAP_SERVERS, list)?.is_empty()
        {
            return Err(fatal(format!(
                "pass --bootstrap-server, or a file with {BOOTSTRAP_SERVERS}"
            )));
        }
        profiles.save(&self.name, &properties)?;
        let status = if exists { "replaced" } else { "created" };
        Ok(plan::all_applied(table(profiles, [&self.name].into_iter())?, status))
    }
}

/// Shows no secret. A profile that cannot be read has empty cells, so that it can be deleted.
fn table<'a>(profiles: &Profiles, names: impl Iterator<Item = &'a String>) -> Result<Table> {
    let selected = profiles.selected()?;
    let mut table = Table::new("profiles", "profile selected bootstrap_servers protocol file");
    for name in names {
        let path = profiles.existing(name)?;
        let properties = client::read_properties(&path).ok();
        let value = |key: &str, default| {
            properties.as_ref().and_then(|it| it.get(key).map(|it| it.trim()).or(default))
        };
        table.push(row![
            name.as_str(),
            selected.as_ref() == Some(name),
            value(BOOTSTRAP_SERVERS, None),
            value("security.protocol", Some("PLAINTEXT")),
            path.display().to_string(),
        ]);
    }
    Ok(table)
}
