//! The file system as a service sees it (`systemd.exec(5)`).

use std::path::{Component, Path, PathBuf};

use self::Mode::{Bound, BoundReadOnly, Inaccessible, ReadOnly, Replaced, Writable};
use super::unit::Unit;

/// Linux follows no more symbolic links in one path.
const LINKS_MAX: usize = 40;
const HOMES: &str = "/home /root /run/user";

/// A setting, one of its values, and what that does to which paths.
const SWITCHES: [(&str, &str, Mode, &str); 10] = [
    ("ProtectSystem", "yes", ReadOnly, "/usr /boot /efi"),
    ("ProtectSystem", "full", ReadOnly, "/usr /boot /efi /etc"),
    ("ProtectSystem", "strict", ReadOnly, "/"),
    ("ProtectSystem", "strict", Writable, "/dev"),
    ("ProtectSystem", "strict", Writable, HOMES),
    ("ProtectHome", "yes", Inaccessible, HOMES),
    ("ProtectHome", "read-only", ReadOnly, HOMES),
    ("ProtectHome", "tmpfs", Replaced, HOMES),
    ("PrivateTmp", "yes", Replaced, "/tmp /var/tmp"),
    ("PrivateTmp", "disconnected", Replaced, "/tmp /var/tmp"),
];

/// A setting that lists paths, what it does to them, and where they start.
const LISTS: [(&str, Mode, &str); 13] = [
    ("ReadWritePaths", Writable, "/"),
    ("ReadWriteDirectories", Writable, "/"),
    ("ReadOnlyPaths", ReadOnly, "/"),
    ("ReadOnlyDirectories", ReadOnly, "/"),
    ("InaccessiblePaths", Inaccessible, "/"),
    ("InaccessibleDirectories", Inaccessible, "/"),
    ("TemporaryFileSystem", Replaced, "/"),
    ("BindPaths", Bound, "/"),
    ("BindReadOnlyPaths", BoundReadOnly, "/"),
    ("StateDirectory", Bound, "/var/lib"),
    ("CacheDirectory", Bound, "/var/cache"),
    ("LogsDirectory", Bound, "/var/log"),
    ("RuntimeDirectory", Bound, "/run"),
];

/// Of two modes for the same path, the later one applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    Writable,
    ReadOnly,
    /// An empty directory takes its place. Only a bind mount brings back what was below it.
    Replaced,
    BoundReadOnly,
    Bound,
    /// Nothing brings back what is below it.
    Inaccessible,
}

struct Mount {
    path: PathBuf,
    mode: Mode,
    /// The assignment that causes it.
    setting: String,
}

pub(super) struct Sandbox(Vec<Mount>);

impl Sandbox {
    /// Fails if the unit has settings whose effect is not known here.
    pub(super) fn of(unit: &Unit) -> Result<Self, String> {
        if let Some(cause) = &unit.unreadable {
            return Err(format!("cannot read {cause}"));
        }
        for key in ["RootDirectory", "RootImage", "DynamicUser"] {
            if !matches!(unit.value(key), "" | "no") {
                return Err(format!("it sets {key}"));
            }
        }
        let mut mounts = Vec::new();
        let mut add = |path: &Path, mode: Mode, setting: String| {
            mounts.push(Mount { path: resolve(path, &mut Vec::new()), mode, setting });
        };
        for (key, value, mode, paths) in SWITCHES {
            if unit.value(key) == value {
                paths.split(' ').for_each(|it| add(Path::new(it), mode, format!("{key}={value}")));
            }
        }
        for (key, mode, root) in LISTS {
            for word in unit.list(key) {
                if word.contains('%') {
                    return Err(format!("{key}={word} has a specifier"));
                }
                let path = word.trim_start_matches(['-', '+']);
                let path = match mode {
                    Writable | ReadOnly | Inaccessible => path,
                    // A bind mount is `SOURCE:DESTINATION:OPTIONS`. The others begin with the path.
                    _ => path.split(':').nth(usize::from(key.starts_with("Bind"))).unwrap_or(path),
                };
                add(&Path::new(root).join(path), mode, format!("{key}={word}"));
            }
        }
        Ok(Self(mounts))
    }

    /// What keeps the service from writing to this absolute path, and the remedy.
    pub(super) fn obstacle(&self, directory: &Path) -> Option<String> {
        let mut links = Vec::new();
        let real = resolve(directory, &mut links);
        let shown = real.display().to_string();
        let shown = if shown.contains(' ') { format!("\"{shown}\"") } else { shown };
        if let Some(Mount { mode, setting, .. }) = self.hiding(&real) {
            let remedy = match (*mode, setting.as_str()) {
                (Replaced, _) => format!("add BindPaths={shown}"),
                (_, "ProtectHome=yes") => format!("add ProtectHome=tmpfs and BindPaths={shown}"),
                _ => "reset that setting".to_owned(),
            };
            return Some(format!("{setting} hides it. Move it, or {remedy}"));
        }
        if let Some(Mount { setting, .. }) = links.iter().find_map(|link| self.hiding(link)) {
            let remedy = format!("Configure {shown} instead, or reset that setting");
            return Some(format!("{setting} hides a symbolic link to it. {remedy}"));
        }
        let Mount { path, mode, setting } = self.innermost(&real, |_| true)?;
        let remedy = match *mode {
            ReadOnly if *path != real => format!("Add ReadWritePaths={shown}"),
            ReadOnly | BoundReadOnly => "Reset that setting".to_owned(),
            _ => return None,
        };
        Some(format!("{setting} makes it read-only. {remedy}"))
    }

    fn hiding(&self, path: &Path) -> Option<&Mount> {
        let source = self.innermost(path, |it| matches!(it, Replaced | Bound | BoundReadOnly));
        self.innermost(path, |it| it == Inaccessible).or(source.filter(|it| it.mode == Replaced))
    }

    fn innermost(&self, path: &Path, counts: fn(Mode) -> bool) -> Option<&Mount> {
        let around = self.0.iter().filter(|it| counts(it.mode) && path.starts_with(&it.path));
        around.max_by_key(|it| (it.path.components().count(), it.mode))
    }
}

/// Follows symbolic links, and adds them to `links`. The path need not exist.
fn resolve(path: &Path, links: &mut Vec<PathBuf>) -> PathBuf {
    let mut real = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            real.pop();
            continue;
        }
        let next = real.join(component);
        real = match next.read_link() {
            Ok(target) if links.len() < LINKS_MAX => {
                links.push(next);
                resolve(&real.join(target), links)
            }
            _ => next,
        };
    }
    real
}
