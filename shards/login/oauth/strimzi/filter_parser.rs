//! Parses `oauth.custom.claim.check`. Syntax that Strimzi could read differently is an error.

use regex::{Regex, RegexBuilder};
use serde_json::Value;

use super::filter::{self, Filter, Operand};
use super::path::{Path, java_trim, split_quoted, split_while};

const DEPTH_MAX: usize = 32;
const OPERATOR_SYMBOLS: [char; 5] = ['=', '!', '<', '>', '~'];

pub(super) fn parse(text: &str) -> Result<Filter, String> {
    let text = java_trim(text);
    let mut parser = Parser { rest: text };
    parser.alternatives(0).filter(|_| parser.rest.is_empty()).ok_or_else(|| {
        let position = text.chars().count() - parser.rest.chars().count() + 1;
        format!("invalid or unsupported syntax at character {position}")
    })
}

struct Parser<'a> {
    /// Never starts with a space.
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self, depth: usize) -> Option<Filter> {
        let all = |parser: &mut Self| parser.separated("&&", |it| it.term(depth)).map(Filter::All);
        self.separated("||", all).map(Filter::Any)
    }

    fn term(&mut self, depth: usize) -> Option<Filter> {
        let is_negated = self.take("!");
        let filter = if depth < DEPTH_MAX && self.take("(") {
            self.alternatives(depth + 1).filter(|_| self.take(")"))?
        } else if is_negated {
            // No comparison may follow, because Strimzi would drop the negation.
            Filter::Exists(self.claim()?)
        } else {
            self.comparison()?
        };
        Some(if is_negated { Filter::Not(Box::new(filter)) } else { filter })
    }

    fn comparison(&mut self) -> Option<Filter> {
        let left = self.operand()?;
        let (name, rest) = match split_while(self.rest, |it| it.is_ascii_alphabetic()) {
            ("", _) => split_while(self.rest, |it| OPERATOR_SYMBOLS.contains(&it)),
            (word, rest) => (word, rest.strip_prefix(' ')?),
        };
        match (left, name) {
            (Operand::Claim(path), "") => Some(Filter::Exists(path)),
            (Operand::Claim(path), "=~") => {
                self.advance(rest);
                Some(Filter::Matches(path, self.pattern()?))
            }
            (left, _) => {
                let operator = filter::operator(&name.to_lowercase())?;
                self.advance(rest);
                let right = self.operand()?;
                // The equality of lists is not reproduced, so the intended tokens would fail.
                let is_list = |it: &Operand| matches!(it, Operand::Literal(Value::Array(_)));
                if matches!(name, "==" | "!=") && (is_list(&left) || is_list(&right)) {
                    return None;
                }
                Some(Filter::Compare(left, operator, right))
            }
        }
    }

    fn operand(&mut self) -> Option<Operand> {
        if self.rest.starts_with('@') {
            self.claim().map(Operand::Claim)
        } else if self.take("[") {
            let elements = self.separated(",", Self::literal).filter(|_| self.take("]"))?;
            Some(Operand::Literal(elements.into()))
        } else {
            self.literal().map(Operand::Literal)
        }
    }

    fn claim(&mut self) -> Option<Path> {
        let (path, rest) = Path::split(self.rest.strip_prefix('@')?)?;
        // Strimzi takes any other character, even `&`, as a part of the name.
        let ends = |it| [' ', ')'].contains(&it) || OPERATOR_SYMBOLS.contains(&it);
        self.advance(rest);
        (rest.chars().next().is_none_or(ends) && !path.has_index()).then_some(path)
    }

    /// A string, an integer, a boolean or `null`.
    fn literal(&mut self) -> Option<Value> {
        if let Some((text, rest)) = split_quoted(self.rest) {
            self.advance(rest);
            return Some(text.into());
        }
        let (word, rest) = split_while(self.rest, |it| it.is_ascii_alphanumeric() || it == '-');
        let value = word.parse::<Value>().ok().filter(|it| it.is_i64() || !it.is_number())?;
        self.advance(rest);
        Some(value)
    }

    /// `/PATTERN/` or `/PATTERN/i`, which must match a whole value.
    fn pattern(&mut self) -> Option<Regex> {
        let (pattern, rest) = split_pattern(self.rest.strip_prefix('/')?)?;
        // Unbalanced parentheses must not pair with those that are added.
        Regex::new(pattern).ok()?;
        let mut whole = RegexBuilder::new(&format!("^(?:{pattern})$"));
        self.advance(rest.strip_prefix('i').unwrap_or(rest));
        whole.case_insensitive(rest.starts_with('i')).build().ok()
    }

    fn separated<T>(&mut self, by: &str, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(by) {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn take(&mut self, symbol: &str) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.advance(rest)).is_some()
    }

    fn advance(&mut self, rest: &'a str) {
        self.rest = rest.trim_start_matches(' ');
    }
}

/// Splits at the closing slash. Fails for syntax that has another meaning in Java: most escapes,
/// nested classes, operations on classes, flags, and possessive or repeated quantifiers.
fn split_pattern(text: &str) -> Option<(&str, &str)> {
    let (mut rest, mut is_in_class) = (text.as_bytes(), false);
    loop {
        rest = match (rest, is_in_class) {
            ([b'/', ..], _) => {
                let (pattern, rest) = text.split_at(text.len() - rest.len());
                return Some((pattern, rest.strip_prefix('/')?));
            }
            ([b'\\', escaped, rest @ ..], _) if br"dDsSwW\/.*+?()[]{}|^$-:@".contains(escaped) => {
                rest
            }
            ([b'(', b'?', b':', rest @ ..], false) => rest,
            ([b'\\', ..] | [b'[', b']', ..] | [b'[', b'^', b']', ..], _)
            | ([b'[', ..] | [b'&', b'&', ..] | [b'-', b'-', ..] | [b'~', b'~', ..], true)
            | ([b'(', b'?', ..] | [b'*' | b'+' | b'?' | b'}', b'*' | b'+' | b'{', ..], false) => {
                return None;
            }
            ([next @ b' '..=b'~', rest @ ..], _) => {
                is_in_class = *next == b'[' || (is_in_class && *next != b']');
                rest
            }
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_edit_of_a_check_causes_a_panic() {
        let text = r"(@.a == 'x' || @['b'].c > 1) && !(@.a =~ /y\d+/) && @.d anyof ['x', 2]";
        let claims = serde_json::json!({"a": "x", "b": {"c": 2}, "d": ["x"]});
        assert_eq!(super::parse(text).unwrap().matches(&claims), Some(true));
        let mut verdicts = std::collections::BTreeSet::new();
        for at in 0..text.len() {
            for new in ["", "é", "\\", "'", "/", "(", "[", "]", "99999999999999999999"] {
                for rest in ["", &text[at + 1..]] {
                    let filter = super::parse(&format!("{}{new}{rest}", &text[..at]));
                    verdicts.insert(filter.ok().and_then(|it| it.matches(&claims)));
                }
            }
        }
        assert_eq!(verdicts, [None, Some(false), Some(true)].into());
    }
}
