//! Reads the limits of the process's cgroups.

use std::fs;
use std::path::{Path, PathBuf};

const OWN_CGROUPS: &str = "/proc/self/cgroup";
const ROOT: &str = "/sys/fs/cgroup";

/// A limit, with its controller and its files in each version of cgroups.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    controller: &'static str,
    v1: &'static [&'static str],
    v2: &'static [&'static str],
}

impl Limit {
    /// In bytes. Above `memory.high`, the kernel stalls every thread that allocates.
    pub(crate) const MEMORY: Self = Self {
        controller: "memory",
        v1: &["memory.limit_in_bytes"],
        v2: &["memory.max", "memory.high"],
    };
    /// In threads and processes.
    pub(crate) const TASKS: Self =
        Self { controller: "pids", v1: &["pids.max"], v2: &["pids.max"] };

    /// The lowest value among the process's cgroups and their ancestors, if any has one.
    pub(crate) fn lowest(self) -> Option<u64> {
        self.all().into_iter().map(|(value, _)| value).min()
    }

    /// Each of those values, with its file.
    pub(crate) fn all(self) -> Vec<(u64, PathBuf)> {
        let files = self.files(&fs::read_to_string(OWN_CGROUPS).unwrap_or_default());
        let read = |path| Some((fs::read_to_string(&path).ok()?.trim().parse().ok()?, path));
        files.into_iter().filter_map(read).collect()
    }

    fn files(self, cgroups: &str) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for line in cgroups.lines() {
            let mut fields = line.splitn(3, ':').skip(1);
            let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { continue };
            let (root, names) = if controllers.is_empty() {
                (PathBuf::from(ROOT), self.v2)
            } else if controllers.split(',').any(|controller| controller == self.controller) {
                (Path::new(ROOT).join(self.controller), self.v1)
            } else {
                continue;
            };
            for group in Path::new(group.trim_start_matches('/')).ancestors() {
                files.extend(names.iter().map(|name| root.join(group).join(name)));
            }
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_from_the_own_cgroup_and_its_ancestors() {
        let under = |name: &str| Path::new(ROOT).join(name);
        let v2 = ["a.slice/b.service", "a.slice", ""]
            .map(|group| ["memory.max", "memory.high"].map(|name| under(group).join(name)));
        assert_eq!(Limit::MEMORY.files("0::/a.slice/b.service\n"), v2.concat());
        assert_eq!(Limit::MEMORY.files("0::/\n"), v2[2]);
        let own = "6:pids:/\n5:cpu,cpuacct:/other\n4:memory:/pod\n";
        let v1 = ["memory/pod/memory.limit_in_bytes", "memory/memory.limit_in_bytes"];
        assert_eq!(Limit::MEMORY.files(own), v1.map(under));
        assert_eq!(Limit::TASKS.files(own), [under("pids/pids.max")]);
    }
}
