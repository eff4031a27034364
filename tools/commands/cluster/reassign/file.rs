//! Plan files: Kafka's format, and the output of `--dry-run --json`.

use std::path::Path;

use client::Result;
use serde_json::Value;

use crate::error::fatal;
use crate::session::{ByPartition, Partition};

pub(super) type Entries = ByPartition<Entry>;

/// The wanted placement of a partition.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub(super) replicas: Vec<i32>,
    /// The paths of those replicas for which the plan names one.
    pub(super) directories: Vec<(i32, String)>,
}

pub(super) fn read(path: &Path) -> Result<Entries> {
    let plan = parse(&client::read_text(path)?);
    plan.map_err(|error| error.context(format!("cannot read {}", path.display())))
}

fn parse(text: &str) -> Result<Entries> {
    let plan = serde_json::from_str::<Value>(text).map_err(|error| fatal(error.to_string()))?;
    let values = plan["partitions"].as_array().ok_or_else(|| fatal("\"partitions\" is missing"))?;
    let mut entries = Entries::new();
    for (number, value) in (1..).zip(values) {
        let invalid = |cause: &str| fatal(format!("entry {number} {cause}"));
        let (partition, replicas) = target(value).ok_or_else(|| {
            invalid("needs a \"topic\", a \"partition\" and a list of \"replicas\"")
        })?;
        let mut directories = log_dirs(&value["log_dirs"], &replicas).ok_or_else(|| {
            invalid("needs \"any\" or an absolute path in \"log_dirs\" for each replica")
        })?;
        directories.extend(own_directories(&value["directories"], &replicas).ok_or_else(|| {
            invalid("needs BROKER:PATH in \"directories\", with one of its replicas")
        })?);
        if replicas.iter().any(|id| directories.iter().filter(|it| it.0 == *id).count() > 1) {
            return Err(invalid("names two directories of one broker"));
        } else if entries.insert(partition, Entry { replicas, directories }).is_some() {
            return Err(invalid("repeats a partition"));
        }
    }
    Ok(entries)
}

fn target(entry: &Value) -> Option<(Partition, Vec<i32>)> {
    let id = |value: &Value| i32::try_from(value.as_u64()?).ok();
    let replicas = entry["replicas"].as_array().filter(|it| !it.is_empty())?;
    let partition = (entry["topic"].as_str()?.into(), id(&entry["partition"])?);
    Some((partition, replicas.iter().map(id).collect::<Option<_>>()?))
}

/// Kafka's form, with one element for each replica.
fn log_dirs(value: &Value, replicas: &[i32]) -> Option<Vec<(i32, String)>> {
    let paths = texts(value).filter(|it| it.len() == replicas.len() || value.is_null())?;
    let named = replicas.iter().zip(paths).filter(|it| it.1 != "any");
    named.map(|(id, path)| Some((*id, normalize(path)?))).collect()
}

fn own_directories(value: &Value, replicas: &[i32]) -> Option<Vec<(i32, String)>> {
    let directory = |text: &str| {
        let (id, path) = text.split_once(':')?;
        Some((id.parse().ok().filter(|id| replicas.contains(id))?, normalize(path)?))
    };
    texts(value)?.into_iter().map(directory).collect()
}

/// An absent list is empty.
fn texts(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::Null => Some(Vec::new()),
        _ => value.as_array()?.iter().map(Value::as_str).collect(),
    }
}

/// Brokers report their directories without a final slash.
fn normalize(path: &str) -> Option<String> {
    let trimmed = Some(path.trim_end_matches('/')).filter(|it| !it.is_empty());
    path.starts_with('/').then(|| trimmed.unwrap_or("/").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_read_completely_or_rejected() {
        let entry = r#"{"topic":"a","partition":1,"replicas":[2,3],"log_dirs":["any","/b/"]}"#;
        let own = entry.replace(r#""log_dirs":["any","/b/"]"#, r#""directories":["3:/b"]"#);
        let parse = |entries: &str| parse(&format!("{{\"partitions\":[{entries}]}}"));
        for text in [entry, &own] {
            let expected = Entry { replicas: vec![2, 3], directories: vec![(3, "/b".to_owned())] };
            assert_eq!(parse(text), Ok([(("a".into(), 1), expected)].into()));
        }
        for (entries, cause) in [
            (format!("{entry},{entry}"), "entry 2 repeats"),
            (entry.replace("any", "data"), "entry 1 needs \"any\" or an absolute path"),
            (entry.replace("\"any\",", ""), "entry 1 needs \"any\" or an absolute path"),
            (own.replace("3:", "4:"), "entry 1 needs BROKER:PATH"),
            (own.replace("\"3:", "\"3:/a\",\"3:"), "entry 1 names two directories"),
            (entry.replace("2,3", ""), "entry 1 needs a"),
            (entry.replace("2,3", "2,-3"), "entry 1 needs a"),
        ] {
            assert!(parse(&entries).unwrap_err().to_string().starts_with(cause), "{entries}");
        }
    }
}
