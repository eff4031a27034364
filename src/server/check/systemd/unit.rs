//! Reads installed units with their drop-ins (`systemd.unit(5)`). It needs no running systemd.

use std::fs;
use std::path::{Path, PathBuf};

use base::SortedMap;

/// The directories of system units. An earlier one has priority.
const SEARCH_PATH: &str = "/etc/systemd/system.control:/run/systemd/system.control:\
    /run/systemd/transient:/etc/systemd/system:/run/systemd/system:/run/systemd/generator:\
    /usr/local/lib/systemd/system:/usr/lib/systemd/system:/lib/systemd/system";

#[derive(Default)]
pub(super) struct Unit {
    pub(super) name: String,
    /// Why one of its files could not be read.
    pub(super) unreadable: Option<String>,
    /// Those of the section `[Service]`, in order.
    assignments: Vec<(String, String)>,
}

/// As in systemd, the variable replaces the default, or precedes it if it ends in a colon.
pub(super) fn search_path() -> Vec<PathBuf> {
    let mut list = std::env::var("SYSTEMD_UNIT_PATH").unwrap_or_default();
    if list.is_empty() || list.ends_with(':') {
        list += SEARCH_PATH;
    }
    list.split(':').map(PathBuf::from).collect()
}

/// The services whose name starts with `corelane`.
pub(super) fn installed(search_path: &[PathBuf]) -> Vec<Unit> {
    let services = files(search_path, ".service").into_iter();
    let own = services.filter(|(name, _)| name.starts_with("corelane"));
    own.map(|(name, file)| Unit::read(name, file, search_path)).collect()
}

impl Unit {
    fn read(name: String, file: PathBuf, search_path: &[PathBuf]) -> Self {
        let mut directories = Vec::new();
        for root in search_path {
            directories.push(root.join(format!("{name}.d")));
            for (dash, _) in name.rmatch_indices('-') {
                directories.push(root.join(format!("{}-.service.d", &name[..dash])));
            }
        }
        directories.extend(search_path.iter().map(|root| root.join("service.d")));
        let mut unit = Self { name, ..Self::default() };
        for path in std::iter::once(file).chain(files(&directories, ".conf").into_values()) {
            match fs::read_to_string(&path) {
                Ok(text) => unit.append(&text),
                Err(error) => unit.unreadable = Some(format!("{}: {error}", path.display())),
            }
        }
        unit
    }

    /// Adds the text of one file.
    pub(super) fn append(&mut self, text: &str) {
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        let joined = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
        let mut is_service = false;
        for line in joined.lines() {
            if line.starts_with('[') {
                is_service = line == "[Service]";
            } else if is_service && let Some((key, value)) = line.split_once('=') {
                self.assignments.push((key.trim().to_owned(), value.trim().to_owned()));
            }
        }
    }

    /// Whether its command line names this file.
    pub(super) fn starts(&self, file: &Path) -> bool {
        let Ok(file) = file.canonicalize() else { return false };
        let words = self.list("ExecStart");
        words
            .iter()
            .any(|it| self.absolute(Path::new(it)).canonicalize().is_ok_and(|it| it == file))
    }

    /// What a path means to the service.
    pub(super) fn absolute(&self, path: &Path) -> PathBuf {
        Path::new("/").join(self.value("WorkingDirectory").trim_start_matches('-')).join(path)
    }

    /// The last value, or an empty one. Booleans become `yes` and `no`.
    pub(super) fn value(&self, key: &str) -> &str {
        let value = self.assignments.iter().rfind(|it| it.0 == key).map_or("", |it| it.1.as_str());
        match value.to_ascii_lowercase().as_str() {
            "1" | "yes" | "true" | "on" => "yes",
            "0" | "no" | "false" | "off" => "no",
            _ => value,
        }
    }

    /// The words of all assignments since the last empty one.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let mut list = Vec::new();
        for (_, value) in self.assignments.iter().filter(|it| it.0 == key) {
            if value.is_empty() {
                list.clear();
            }
            list.extend(words(value));
        }
        list
    }
}

/// The files with this suffix by name. Of several with one name, the first counts.
fn files(directories: &[PathBuf], suffix: &str) -> SortedMap<String, PathBuf> {
    let mut files = SortedMap::new();
    for entry in directories.iter().flat_map(fs::read_dir).flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(suffix) && !name.starts_with('.') {
            files.entry(name).or_insert_with(|| entry.path());
        }
    }
    files
}

fn words(value: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None::<char>);
    let mut characters = value.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(characters.next()),
            '"' | '\'' if quote.is_none() => quote = Some(character),
            ' ' | '\t' if quote.is_none() => words.push(std::mem::take(&mut word)),
            _ if quote == Some(character) => quote = None,
            _ => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}
