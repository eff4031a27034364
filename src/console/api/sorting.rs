//! Sorts a list by any field of its JSON items.

use std::cmp::Ordering;

use base::CompactSort;
use serde_json::Value;

/// `order` is a field such as `lag` or `tiers.remote_bytes`, with `-` before it to descend. Items
/// that lack it come last, and equal items keep their order.
pub(super) fn sorted<T>(items: Vec<T>, order: &str, render: &dyn Fn(&T) -> Value) -> Vec<T> {
    if order.is_empty() {
        return items;
    }
    let (field, descends) = order.strip_prefix('-').map_or((order, false), |it| (it, true));
    let path = format!("/{}", field.replace('.', "/"));
    let key = |it: &T| render(it).pointer_mut(&path).map(Value::take).unwrap_or_default();
    let mut keys = Vec::from_iter(items.iter().map(key).enumerate());
    keys.compact_sort_by(|(one_index, one), (other_index, other)| {
        let by_value = if descends { compare(other, one) } else { compare(one, other) };
        one.is_null().cmp(&other.is_null()).then(by_value).then(one_index.cmp(other_index))
    });
    let mut items = Vec::from_iter(items.into_iter().map(Some));
    keys.into_iter().filter_map(|(index, _)| items[index].take()).collect()
}

/// A total order, even of values of different types.
fn compare(one: &Value, other: &Value) -> Ordering {
    let rank = |it: &Value| [it.is_boolean(), it.is_number(), it.is_string(), it.is_array()];
    match (one, other) {
        (Value::Bool(one), Value::Bool(other)) => one.cmp(other),
        (Value::Number(one), Value::Number(other)) => {
            one.as_f64().unwrap_or_default().total_cmp(&other.as_f64().unwrap_or_default())
        }
        (Value::String(one), Value::String(other)) => one.cmp(other),
        (Value::Array(one), Value::Array(other)) => {
            let mut pairs = one.iter().zip(other).map(|(one, other)| compare(one, other));
            pairs.find(|it| it.is_ne()).unwrap_or(one.len().cmp(&other.len()))
        }
        _ => rank(one).cmp(&rank(other)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn unknown_values_are_last_in_both_directions() {
        let items = [
            json!({ "lag": 10, "isr": [2, 1], "tiers": { "cause": "b" } }),
            json!({ "lag": null, "isr": [10] }),
            json!({ "lag": 9.5, "isr": [2], "tiers": { "cause": "a" } }),
        ];
        for (order, expected) in [
            ("lag", [2, 0, 1]),
            ("-lag", [0, 2, 1]),
            ("isr", [2, 0, 1]),
            ("-tiers.cause", [0, 2, 1]),
            ("absent", [0, 1, 2]),
        ] {
            assert_eq!(super::sorted(vec![0, 1, 2], order, &|it| items[*it].clone()), expected);
        }
    }
}
