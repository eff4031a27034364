//! Glob matching of paths (`GlobVisitor`, `GlobComponent`).

use base::SortedSet;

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

#[derive(Debug, PartialEq)]
struct Pattern(Vec<Piece>);

#[derive(Debug, PartialEq)]
enum Piece {
    Literal(char),
    /// `?`
    One,
    /// `*`
    Any,
    /// `{…,…}`
    Alternatives(Vec<Vec<Piece>>),
}

impl Pattern {
    /// `None` for a literal name.
    fn parse(text: &str) -> Option<Self> {
        let mut pieces = Vec::new();
        // Inside braces: the finished alternatives and the current one.
        let mut group: Option<(Vec<Vec<Piece>>, Vec<Piece>)> = None;
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            let piece = match (char, &mut group) {
                ('{', Some(_)) => return None,
                ('{', None) => {
                    group = Some((Vec::new(), Vec::new()));
                    continue;
                }
                (',', Some((before, last))) => {
                    before.push(std::mem::take(last));
                    continue;
                }
                ('}', Some((before, last))) => {
                    before.push(std::mem::take(last));
                    let either = Piece::Alternatives(std::mem::take(before));
                    group = None;
                    either
                }
                ('*', _) => Piece::Any,
                ('?', _) => Piece::One,
                ('\\', _) => Piece::Literal(chars.next().unwrap_or('\\')),
                (other, _) => Piece::Literal(other),
            };
            match &mut group {
                Some((_, last)) => last.push(piece),
                None => pieces.push(piece),
            }
        }
        let is_name = pieces.iter().all(|piece| matches!(piece, Piece::Literal(_)));
        (group.is_none() && !is_name).then_some(Self(pieces))
    }

    fn matches(&self, name: &str) -> bool {
        let name: Vec<char> = name.chars().collect();
        match_ends(&self.0, &name, SortedSet::from([0])).contains(&name.len())
    }
}

/// The positions in `name` where a match from one of `starts` can end. Tracking them as a set
/// avoids exponential backtracking.
fn match_ends(pieces: &[Piece], name: &[char], starts: SortedSet<usize>) -> SortedSet<usize> {
    pieces.iter().fold(starts, |at, piece| match piece {
        Piece::Literal(char) => {
            at.into_iter().filter(|at| name.get(*at) == Some(char)).map(|at| at + 1).collect()
        }
        Piece::One => at.into_iter().filter(|at| *at < name.len()).map(|at| at + 1).collect(),
        Piece::Any => at.first().map_or_else(SortedSet::new, |at| (*at..=name.len()).collect()),
        Piece::Alternatives(texts) => {
            texts.iter().flat_map(|text| match_ends(text, name, at.clone())).collect()
        }
    })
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
