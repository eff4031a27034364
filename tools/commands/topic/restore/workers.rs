//! Blocking calls to the store, several at a time.

use std::thread;

use client::Result;

/// The results in the order of `items`. Each thread stops at its first error.
pub(super) fn map<T: Sync, R: Send>(
    items: &[T],
    threads: usize,
    work: &(dyn Fn(&T) -> Result<R> + Sync),
) -> Result<Vec<R>> {
    thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(threads).max(1));
        let running =
            Vec::from_iter(shares.map(|share| {
                scope.spawn(move || share.iter().map(work).collect::<Result<Vec<R>>>())
            }));
        let mut results = Vec::with_capacity(items.len());
        for thread in running {
            results.extend(thread.join().expect("no worker panics")?);
        }
        Ok(results)
    })
}
