//! The processor architectures of a release, and their names in each tool.

use clap::ValueEnum;

use crate::prerequisites;

/// An architecture for which packages are built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Architecture {
    /// Intel and AMD, also named amd64.
    #[value(name = "x86_64", alias = "amd64")]
    X86_64,
    /// 64-bit ARM, also named arm64.
    #[value(alias = "arm64")]
    Aarch64,
}

impl Architecture {
    pub(super) fn native() -> Result<Self, String> {
        let name = std::env::consts::ARCH;
        Self::from_str(name, false).map_err(|_| format!("there are no packages for {name}"))
    }

    pub(super) fn is_native(self) -> bool {
        Self::native() == Ok(self)
    }

    /// The name in Rust, GCC, RPM and QEMU.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        }
    }

    /// The name in Debian and in container images.
    pub(super) fn debian_name(self) -> &'static str {
        match self {
            Self::X86_64 => "amd64",
            Self::Aarch64 => "arm64",
        }
    }

    /// The name of Debian's directories for its libraries and headers.
    pub(super) fn multiarch(self) -> String {
        format!("{}-linux-gnu", self.name())
    }

    /// The program of GCC or binutils that handles its binaries.
    pub(super) fn tool(self, name: &str) -> String {
        if self.is_native() { name.to_owned() } else { format!("{}-{name}", self.multiarch()) }
    }

    pub(super) fn require_tools(self) -> Result<(), String> {
        match self {
            _ if self.is_native() => Ok(()),
            Self::Aarch64 => prerequisites::CROSS_TOOLS.require(),
            Self::X86_64 => Err("only x86_64 builds for x86_64; add `--arch aarch64`".to_owned()),
        }
    }
}
