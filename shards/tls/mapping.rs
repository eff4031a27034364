//! `ssl.principal.mapping.rules` (KIP-371).

use regex::{Captures, Regex};

use crate::names::Name;

/// Maps a distinguished name to a user name by the first rule that matches all of it.
#[derive(Debug)]
pub(crate) struct MappingRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Replace { whole: Regex, pattern: Regex, replacement: Vec<Piece>, case: fn(&str) -> String },
}

#[derive(Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl MappingRules {
    /// Parses a comma-separated list of `DEFAULT` and `RULE:pattern/replacement/[LU]`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let (rule, after) = parse_rule(rest)
                .map_err(|cause| format!("ssl.principal.mapping.rules: {cause} at {rest:?}"))?;
            rules.push(rule);
            rest = after;
        }
    }

    /// The user name of a certificate's subject.
    pub(crate) fn principal(&self, subject: &Name) -> Result<String, String> {
        self.apply(&subject.to_string()).ok_or_else(|| {
            let subject = subject.quoted();
            format!("no rule of ssl.principal.mapping.rules matches the certificate {subject}")
        })
    }

    fn apply(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace { whole, pattern, replacement, case } => {
                whole.is_match(name).then(|| case(&replace_all(pattern, name, replacement)))
            }
        })
    }
}

fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    const SYNTAX: &str = "expected DEFAULT or RULE:pattern/replacement/[LU]";
    let (first, rest) = text.split_once(',').unwrap_or((text, ""));
    if first.trim_end() == "DEFAULT" {
        return Ok((Rule::Default, rest));
    }
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or(SYNTAX)?;
    let (replacement, rest) = split_at_slash(rest).ok_or(SYNTAX)?;
    let (flag, rest) = rest.split_once(',').unwrap_or((rest, ""));
    let case = match flag.trim_end() {
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        "" => str::to_owned,
        _ => return Err(SYNTAX.to_owned()),
    };
    let pattern = compile(&with_ascii_classes(pattern))?;
    let whole = compile(&format!(r"\A(?:{pattern})\z"))?;
    let replacement = parse_replacement(replacement, &pattern).ok_or("invalid group reference")?;
    Ok((Rule::Replace { whole, pattern, replacement, case }, rest))
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// In Java `\w`, `\d` and `\s` match only ASCII, and `\<` and `\>` are literals.
fn with_ascii_classes(pattern: &str) -> String {
    let (mut out, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        match if c == '\\' { chars.next() } else { None } {
            Some('w') => out.push_str("[[:word:]]"),
            Some('W') => out.push_str("[[:^word:]]"),
            Some('d') => out.push_str("[[:digit:]]"),
            Some('D') => out.push_str("[[:^digit:]]"),
            Some('s') => out.push_str("[[:space:]]"),
            Some('S') => out.push_str("[[:^space:]]"),
            Some(literal @ ('<' | '>')) => out.push(literal),
            Some(escaped) => out.extend([c, escaped]),
            None => out.push(c),
        }
    }
    out
}

fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        format!("unsupported pattern ({})", error.to_string().lines().last().unwrap_or_default())
    })
}

/// `$` takes as many digits as name a group. A reference to no group stays as it is.
fn parse_replacement(text: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let (mut pieces, mut chars) = (Vec::new(), text.chars().peekable());
    while let Some(c) = chars.next() {
        pieces.push(match c {
            '\\' => Piece::Literal(chars.next()?),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                Piece::Group(pattern.capture_names().position(|it| it == Some(&name))?)
            }
            '$' => {
                chars.peek().filter(|c| c.is_ascii_digit())?;
                let mut group = None;
                while let Some(digit) = chars.peek().and_then(|c| c.to_digit(10))
                    && let longer = group.unwrap_or(0) * 10 + digit as usize
                    && longer < pattern.captures_len()
                {
                    group = Some(longer);
                    chars.next();
                }
                group.map_or(Piece::Literal('$'), Piece::Group)
            }
            _ => Piece::Literal(c),
        });
    }
    Some(pieces)
}

/// Java's `replaceAll`, which also replaces an empty match right after another match.
fn replace_all(pattern: &Regex, name: &str, replacement: &[Piece]) -> String {
    let (mut out, mut copied, mut next) = (String::new(), 0, 0);
    while next <= name.len()
        && let Some(groups) = pattern.captures_at(name, next)
    {
        let found = groups.get_match();
        out.push_str(&name[copied..found.start()]);
        expand(replacement, &groups, &mut out);
        copied = found.end();
        next = copied;
        if found.is_empty() {
            next += name[copied..].chars().next().map_or(1, char::len_utf8);
        }
    }
    out + &name[copied..]
}

fn expand(replacement: &[Piece], groups: &Captures<'_>, out: &mut String) {
    for piece in replacement {
        match piece {
            Piece::Literal(c) => out.push(*c),
            Piece::Group(index) => out.push_str(groups.get(*index).map_or("", |it| it.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_mapped_as_kafka_maps_them() {
        for line in include_str!("testdata/mapping.txt").lines().skip(1) {
            let [rules, name, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("{line}");
            };
            let mapped = match MappingRules::parse(rules) {
                Ok(rules) => rules.apply(name).unwrap_or("no match".to_owned()),
                Err(_) => "invalid".to_owned(),
            };
            assert_eq!(mapped, expected, "{line}");
        }
    }

    #[test]
    fn look_around_is_rejected_by_name() {
        let error = MappingRules::parse("RULE:^CN=(?!root)(.*)$/$1/").unwrap_err();
        assert!(error.starts_with("ssl.principal.mapping.rules") && error.contains("look-around"));
    }

    proptest::proptest! {
        #[test]
        fn any_accepted_rule_falls_through_to_default(
            rule in r"RULE:(\(\.\*\??\)|[é.*?|^$\\,w]){0,5}/[$0-2{}é\\]{0,4}/[LU]?",
            name in "[éw,]{0,4}",
        ) {
            if let Ok(rules) = MappingRules::parse(&format!("{rule},DEFAULT")) {
                assert!(rules.apply(&name).is_some());
            }
        }
    }
}
