//! The filters of lists in the commands and the console.

/// Whether the text has this part, in upper or lower case.
pub fn contains_in_any_case(text: &str, part: &str) -> bool {
    let lower = |it: &str| String::from_iter(it.chars().flat_map(char::to_lowercase));
    text.contains(part) || lower(text).contains(&lower(part))
}

#[cfg(test)]
mod tests {
    #[test]
    fn case_is_ignored_on_both_sides() {
        let found =
            ["", "RDER", "s-ü", "order-"].map(|it| super::contains_in_any_case("Orders-Ü", it));
        assert_eq!(found, [true, true, true, false]);
    }
}
