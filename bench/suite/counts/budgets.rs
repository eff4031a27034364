//! Upper limits on the counts. A line of the file has a request, a role, a measure and its limit.

use std::fs;
use std::path::Path;

use clap::ValueEnum;
use loadgen::significant;

use super::{Counts, Request, measures};

#[derive(Debug)]
pub(super) struct Budget {
    request: Request,
    /// A key of that request's counts.
    column: String,
    limit: f64,
}

pub(super) fn read(path: &Path) -> Result<Vec<Budget>, String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string());
    text.and_then(|text| parse(&text)).map_err(|error| format!("{}: {error}", path.display()))
}

/// A message for each count of `request` that is over its budget.
pub(super) fn exceeded(budgets: &[Budget], request: Request, counts: &Counts) -> Vec<String> {
    let over = budgets.iter().filter(|it| it.request == request && counts[&it.column] > it.limit);
    let message = |Budget { column, limit, .. }: &Budget| {
        let [count, limit] = [counts[column], *limit].map(significant);
        format!("{request} {column}: {count} exceeds the budget of {limit}")
    };
    over.map(message).collect()
}

fn parse(text: &str) -> Result<Vec<Budget>, String> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| parse_line(line).ok_or_else(|| format!("invalid budget: {line}"))).collect()
}

fn parse_line(line: &str) -> Option<Budget> {
    let [request, role, measure, limit] =
        Vec::from_iter(line.split_whitespace()).try_into().ok()?;
    let request = Request::from_str(request, false).ok()?;
    let limit = limit.parse().ok().filter(|it: &f64| it.is_finite())?;
    let is_counted = request.roles().contains(&role) && measures(request).contains(&measure);
    is_counted.then(|| Budget { request, column: format!("{role} {measure}"), limit })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_may_reach_the_budget_of_its_request() {
        let budgets = parse("# x\n\nfetch leader allocations 8\ncommit leader allocations 1\n");
        let check = |count| {
            let counts = Counts::from([("leader allocations".to_owned(), count)]);
            exceeded(budgets.as_ref().unwrap(), Request::Fetch, &counts).join("\n")
        };
        assert_eq!(check(8.0), "");
        assert_eq!(check(8.1), "fetch leader allocations: 8.10 exceeds the budget of 8.00");
    }

    #[test]
    fn a_budget_that_would_check_nothing_is_an_error() {
        for line in [
            "join leader allocations 8",
            "fetch follower allocations 8",
            "fetch leader bytes 8",
            "fetch leader misses 8",
            "fetch leader allocations NaN",
            "fetch leader allocations",
        ] {
            assert_eq!(parse(line).unwrap_err(), format!("invalid budget: {line}"));
        }
    }
}
