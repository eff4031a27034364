//! Glob matching of paths (`GlobVisitor`, `GlobComponent`).

use regex::{Regex, RegexBuilder};

use super::{Directory, Node};

/// A node that matches a path.
#[derive(Clone, Debug)]
pub struct Found<'a> {
    path: Vec<String>,
    /// The node.
    pub node: Node<'a>,
}

impl Found<'_> {
    /// The absolute path.
    pub fn path(&self) -> String {
        format!("/{}", self.path.join("/"))
    }

    /// The last path component; `/` for the root.
    pub fn name(&self) -> &str {
        self.path.last().map_or("/", String::as_str)
    }
}

/// Whether any component of `path` is a glob.
pub fn has_pattern(path: &str) -> bool {
    path.split('/').any(|part| Pattern::parse(part).is_some())
}

impl<'a> Directory<'a> {
    /// Finds the nodes below this root that match `path`. A relative path starts at `working`, and
    /// `.` and `..` are resolved lexically.
    ///
    /// A component may use `*`, `?`, `{a,b}` and `\` escapes. One without wildcards, or with nested
    /// or unclosed braces, is a literal name.
    pub fn look_up(&self, working: &str, path: &str) -> Vec<Found<'a>> {
        let working = if path.starts_with('/') { "" } else { working };
        let mut parts = Vec::new();
        for part in working.split('/').chain(path.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                name => parts.push(name),
            }
        }
        let mut found = vec![Found { path: Vec::new(), node: Node::Directory(*self) }];
        for part in parts {
            found = found.iter().flat_map(|at| at.step(part)).collect();
        }
        found
    }
}

impl<'a> Found<'a> {
    /// The children that match one path component.
    fn step(&self, part: &str) -> Vec<Found<'a>> {
        let Node::Directory(directory) = self.node else { return Vec::new() };
        let names = match Pattern::parse(part) {
            None => vec![part.to_owned()],
            Some(pattern) => {
                directory.names().into_iter().filter(|name| pattern.matches(name)).collect()
            }
        };
        let children = names.into_iter().filter_map(|name| {
            let node = directory.child(&name)?;
            let mut path = self.path.clone();
            path.push(name);
            Some(Found { path, node })
        });
        children.collect()
    }
}

#[derive(Debug)]
struct Pattern(Regex);

impl Pattern {
    /// `None` for a literal name.
    fn parse(text: &str) -> Option<Self> {
        let (mut regex, mut is_in_braces, mut is_name) = (String::new(), false, true);
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            match (char, is_in_braces) {
                ('{', true) => return None,
                ('{', false) | ('}', true) => {
                    regex += if is_in_braces { ")" } else { "(?:" };
                    is_in_braces = !is_in_braces;
                }
                (',', true) => regex += "|",
                ('*', _) => regex += ".*",
                ('?', _) => regex += ".",
                ('\\', _) => regex += &regex::escape(&chars.next().unwrap_or('\\').to_string()),
                (other, _) => regex += &regex::escape(&other.to_string()),
            }
            is_name &= !matches!(char, '{' | '*' | '?');
        }
        (!is_in_braces && !is_name).then(|| {
            let regex = RegexBuilder::new(&format!("(?s)^{regex}$")).size_limit(usize::MAX).build();
            Self(regex.expect("the literals are escaped and the groups are closed"))
        })
    }

    fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_kafkas_shell() {
        let check = |pattern: &str, name: &str, expected: bool| {
            let parsed = Pattern::parse(pattern);
            let matches = parsed.map_or_else(|| pattern == name, |parsed| parsed.matches(name));
            assert_eq!(matches, expected, "{pattern} {name}");
        };
        check("*", "", true);
        check("*", "any.thing", true);
        check("a*c", "abbc", true);
        check("a*c", "abcd", false);
        check("a?c", "abc", true);
        check("a?c", "ac", false);
        check("{ab,c?}d", "abd", true);
        check("{ab,c?}d", "cxd", true);
        check("{ab,c?}d", "cd", false);
        check("{a,}b", "b", true);
        check("x{a*,b}*", "xaaa", true);
        check("a.c*", "abc", false);
        check("a|b*", "a", false);
        // A literal name keeps its backslashes.
        check("a\\*", "a\\*", true);
        check("a\\*", "a*", false);
        check("a,b", "a,b", true);
        check("a}", "a}", true);
        check("{a", "{a", true);
        check("{a,{b}}", "{a,{b}}", true);
        check("\\**", "*x", true);
        check("\\**", "x", false);
        check("*\\", "a\\", true);
        check("{a\\,b,c}", "a,b", true);
    }

    #[test]
    fn many_wildcards_do_not_backtrack() {
        let strict = Pattern::parse(&format!("{}b", "*a".repeat(50))).expect("a pattern");
        assert!(!strict.matches(&"a".repeat(2_000)));
        assert!(strict.matches(&("a".repeat(2_000) + "b")));
    }
}
