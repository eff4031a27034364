//! The text files that commands read.

use std::path::Path;

use crate::error::{Result, fatal};

/// The text of a file that a user has written. See [`text_file::decode`].
pub fn read_text(path: &Path) -> Result<String> {
    text_file::read(path).map_err(|error| fatal(format!("cannot read {}: {error}", path.display())))
}
