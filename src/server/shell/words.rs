//! Splits a command line into words.

/// Splits at whitespace outside `'…'` and `"…"`. A `\` outside quotes escapes the next character.
/// Fails on an unclosed quote.
pub(super) fn split(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match char {
            '\'' | '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        None => return Err(format!("close the quote: {char}")),
                        Some(next) if next == char => break,
                        Some(next) => word.push(next),
                    }
                }
            }
            '\\' => word.get_or_insert_default().extend(chars.next()),
            _ if char.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(char),
        }
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_escapes_group_words() {
        for (line, words) in [
            ("", &[][..]),
            ("  \t\n", &[]),
            ("ls\n", &["ls"]),
            ("cat  /a b\\ c", &["cat", "/a", "b c"]),
            (r#"cat '/user(a\)b)' "x y"'z'"#, &["cat", r"/user(a\)b)", "x yz"]),
            ("''", &[""]),
            ("a\\", &["a"]),
        ] {
            assert_eq!(split(line).unwrap(), words, "{line:?}");
        }
        for line in ["cat 'a", "\""] {
            assert!(split(line).expect_err("open").contains("close the quote"), "{line:?}");
        }
    }
}
