//! What a binary requires of the system that runs it.

use std::path::Path;
use std::process::Command;

use super::{Architecture, output};

/// The newest symbol versions of RHEL 9.0's libraries.
const VERSIONS_MAX: [(&str, &[u32]); 3] =
    [("GLIBC_", &[2, 34]), ("OPENSSL_", &[3, 0, 0]), ("GCC_", &[11, 0, 0])];
/// The largest page size of an ARM kernel.
const ARM_PAGE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct Elf {
    pub(super) architecture: Architecture,
    /// The file names of its shared libraries.
    pub(super) libraries: Vec<String>,
    /// The symbol versions that it needs, such as `GLIBC_2.34`.
    versions: Vec<String>,
    /// The smallest alignment of a loaded segment.
    alignment_bytes: u64,
}

impl Elf {
    pub(super) fn read(binary: &Path) -> Result<Self, String> {
        let parts = ["--wide", "--file-header", "--segments", "--dynamic", "--version-info"];
        let report = output(Command::new("readelf").args(parts).arg(binary))?;
        Self::parse(&report).ok_or_else(|| {
            format!("{} is no program for glibc on x86_64 or aarch64", binary.display())
        })
    }

    /// Fails with the reason why some supported system cannot run it.
    pub(super) fn check_portable(&self) -> Result<(), String> {
        for (prefix, limit) in VERSIONS_MAX {
            let mut needed = self.versions.iter().filter_map(|it| it.strip_prefix(prefix));
            // A version without a number, such as `GLIBC_ABI_DT_RELR`, is a newer loader's feature.
            if let Some(new) = needed.find(|it| numbers(it).is_none_or(|it| it[..] > *limit)) {
                return Err(format!("needs {prefix}{new}, which RHEL 9 lacks; build on Debian 12"));
            }
        }
        if self.architecture == Architecture::Aarch64 && self.alignment_bytes < ARM_PAGE_BYTES_MAX {
            return Err("is not aligned for pages of 64 KiB".to_owned());
        }
        Ok(())
    }

    /// The oldest glibc that has all of its symbols.
    pub(super) fn glibc(&self) -> &str {
        self.newest("GLIBC_").unwrap_or_default()
    }

    /// The highest of the symbol versions with this prefix.
    pub(super) fn newest(&self, prefix: &str) -> Option<&str> {
        self.versions.iter().filter_map(|it| it.strip_prefix(prefix)).max_by_key(|it| numbers(it))
    }

    pub(super) fn parse(report: &str) -> Option<Self> {
        let (mut architecture, mut alignments) = (None, Vec::new());
        let (mut libraries, mut versions) = (Vec::new(), Vec::new());
        for line in report.lines() {
            match Vec::from_iter(line.split_whitespace())[..] {
                ["Machine:", .., "X86-64"] => architecture = Some(Architecture::X86_64),
                ["Machine:", "AArch64"] => architecture = Some(Architecture::Aarch64),
                ["LOAD", .., bytes] => {
                    alignments.push(u64::from_str_radix(bytes.strip_prefix("0x")?, 16).ok()?);
                }
                [_, "(NEEDED)", .., name] => libraries.push(name.trim_matches(['[', ']']).into()),
                [_, "Name:", version, ..] => versions.push(version.to_owned()),
                _ => {}
            }
        }
        let alignment_bytes = alignments.into_iter().min()?;
        let elf = Self { architecture: architecture?, libraries, versions, alignment_bytes };
        (!elf.glibc().is_empty()).then_some(elf)
    }
}

fn numbers(version: &str) -> Option<Vec<u32>> {
    version.split('.').map(|it| it.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_that_rhel_9_cannot_run_is_not_portable() {
        for (machine, alignment, version, glibc, is_portable) in [
            ("X86-64", "0x1000", "GLIBC_2.34", "2.34", true),
            ("X86-64", "0x1000", "GLIBC_2.2.5", "2.9", true),
            ("X86-64", "0x1000", "GLIBC_2.35", "2.35", false),
            ("X86-64", "0x1000", "GLIBC_ABI_DT_RELR", "2.9", false),
            ("X86-64", "0x1000", "OPENSSL_3.2.0", "2.9", false),
            ("X86-64", "0x1000", "GCC_12.0.0", "2.9", false),
            ("AArch64", "0x10000", "OPENSSL_3.0.0", "2.9", true),
            ("AArch64", "0x4000", "GLIBC_2.34", "2.34", false),
        ] {
            let report = format!(
                "Machine: {machine}\nLOAD 0x0 R E 0x10000\nLOAD 0x0 RW {alignment}\n\
                 0x10: Name: {version} Flags: none\n0x20: Name: GLIBC_2.9 Flags: none"
            );
            let elf = Elf::parse(&report).unwrap();
            assert_eq!(
                (elf.glibc(), elf.check_portable().is_ok()),
                (glibc, is_portable),
                "{report}"
            );
        }
    }

    #[test]
    fn a_real_program_is_read_and_a_report_without_versions_is_rejected() {
        let elf = Elf::read(&std::env::current_exe().unwrap()).unwrap();
        assert!(elf.architecture.is_native() && elf.glibc().starts_with("2."));
        assert!(elf.libraries.contains(&"libc.so.6".to_owned()));
        assert!(Elf::parse("Machine: AArch64\nLOAD 0x0 R 0x10000").is_none());
    }
}
