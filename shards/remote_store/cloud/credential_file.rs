//! Credentials in a file that another process renews.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use object_store::CredentialProvider;

type Parse<T> = Box<dyn Fn(&[u8]) -> Option<T> + Send + Sync>;

/// Reads the file for each request. While it is missing or incomplete, the last content applies.
#[derive(derive_more::Debug)]
#[debug("CredentialFile({})", self.path.display())]
pub(super) struct CredentialFile<T> {
    path: PathBuf,
    parse: Parse<T>,
    last: Mutex<Arc<T>>,
}

impl<T> CredentialFile<T> {
    pub(super) fn open(path: impl Into<PathBuf>, parse: Parse<T>) -> Result<Arc<Self>, String> {
        let path = path.into();
        let bytes = read(&path).map_err(|error| error.to_string())?;
        let first = parse(&bytes).ok_or("the file has no complete credentials")?;
        Ok(Arc::new(Self { path, parse, last: Mutex::new(Arc::new(first)) }))
    }
}

#[async_trait]
impl<T: Send + Sync> CredentialProvider for CredentialFile<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let current = read(&self.path).ok().and_then(|bytes| (self.parse)(&bytes));
        let mut last = self.last.lock().expect("not poisoned");
        if let Some(current) = current {
            *last = Arc::new(current);
        }
        Ok(Arc::clone(&last))
    }
}

/// The content as UTF-8.
fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    Ok(text_file::decode_lossy(&std::fs::read(path)?).into_bytes())
}
