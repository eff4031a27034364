//! The parameters and the response of `cluster/search`.

use std::sync::Arc;

use record_search::{Comparison, Criteria, Filter, SearchPage, SearchQuery, SearchRequest};
use serde_json::{Value, json};

use super::params::Params;
use super::record::record;

/// An error names an invalid parameter.
pub(super) fn request(params: &Params) -> Result<SearchRequest, String> {
    if let Some(cursor) = params.number("cursor")? {
        return Ok(SearchRequest::Continue(cursor));
    }
    let criteria = Criteria {
        from_ms: params.number("from_ms")?,
        until_ms: params.number("until_ms")?,
        is_unordered: params.flag("unordered")?,
        key: params.texts("key").pop(),
        value: params.texts("value").pop(),
        headers: params.texts("header"),
        comparison: Comparison {
            is_exact: params.flag("exact")?,
            ignores_case: params.flag("ignore_case")?,
        },
    };
    let is_tail = params.flag("tail")?;
    if is_tail && criteria.from_ms.or(criteria.until_ms).is_some() {
        return Err("a live tail has no start or end time".to_owned());
    }
    let listed = params.text("partitions").split_terminator(',').map(|it| it.trim().parse());
    let partitions = listed.collect::<Result<Vec<i32>, _>>();
    let partitions = partitions.map_err(|_| "partitions must be numbers, separated by commas")?;
    let filter = Filter::new(&criteria)?;
    Ok(SearchRequest::Start(Arc::new(SearchQuery { filter, partitions, is_tail })))
}

pub(super) fn page(page: &SearchPage) -> Value {
    let items = page.records.iter().map(|found| {
        let mut item = record(&found.preview);
        item["partition"] = json!(found.partition);
        item["unstable"] = json!(found.is_unstable);
        item
    });
    let failures = page.failures.iter();
    let failures =
        failures.map(|(reason, partitions)| json!({ "partitions": partitions, "reason": reason }));
    json!({
        "items": Value::from_iter(items),
        "cursor": page.cursor.map(|it| it.to_string()),
        "searched_offsets": page.searched_offsets,
        "fetched_bytes": page.fetched_bytes,
        "remaining_offsets": page.remaining_offsets,
        "pending_partitions": page.pending_partitions,
        "partitions_past_end": page.partitions_past_end,
        "omitted_records": page.omitted_records,
        "deleted_offsets": page.deleted_offsets,
        "failures": Value::from_iter(failures),
    })
}
