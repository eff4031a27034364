//! The results of a request whose parts complete one by one, in any order.

/// One result per part, in request order.
#[derive(Debug)]
pub struct PartResults<T> {
    results: Vec<Option<T>>,
    missing: usize,
}

impl<T> PartResults<T> {
    pub fn new(parts: usize) -> Self {
        Self { results: (0..parts).map(|_| None).collect(), missing: parts }
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Records a part's result, and returns whether it was the last.
    ///
    /// # Panics
    /// If the part has a result already.
    #[must_use]
    pub fn complete(&mut self, index: usize, result: T) -> bool {
        assert!(self.results[index].replace(result).is_none(), "part {index} completed twice");
        self.missing -= 1;
        self.is_complete()
    }

    /// All results, with `unfinished` for the parts that have none.
    pub fn finish(self, unfinished: impl Fn() -> T) -> Vec<T> {
        self.results.into_iter().map(|result| result.unwrap_or_else(&unfinished)).collect()
    }
}

impl<T> From<Vec<Option<T>>> for PartResults<T> {
    fn from(results: Vec<Option<T>>) -> Self {
        Self { missing: results.iter().filter(|it| it.is_none()).count(), results }
    }
}
