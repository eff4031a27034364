//! Relative links and anchors in Markdown resolve, and an index lists every page of the manual.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::tree::Tree;

const MANUAL: &str = "docs/";
/// The file name of an index, in `docs/` or a directory below it.
const INDEX: &str = "README.md";

/// Finds broken links and pages that no index lists.
pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let pages = tree.iter().filter(|(path, _)| path.ends_with(".md"));
    let pages: BTreeMap<_, _> = pages.map(|(path, text)| (path, Page::parse(text))).collect();
    let mut indexed = BTreeSet::from([format!("{MANUAL}{INDEX}")]);
    for (path, page) in &pages {
        let is_index = path.starts_with(MANUAL) && path.rsplit('/').next() == Some(INDEX);
        for (line, link) in &page.links {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let Some(target) = resolve(path, file).filter(|target| tree.contains(target)) else {
                let message = format!("the link `{link}` names no file of the repository");
                findings.push(Finding::new(path, *line, message));
                continue;
            };
            let anchors = pages.get(target.as_str()).map(|page| &page.anchors);
            if !anchor.is_empty() && anchors.is_some_and(|anchors| !anchors.contains(anchor)) {
                let message = format!("the link `{link}` names no heading of {target}");
                findings.push(Finding::new(path, *line, message));
            }
            if is_index && target != *path {
                indexed.insert(target);
            }
        }
    }
    for path in pages.keys().filter(|path| path.starts_with(MANUAL) && !indexed.contains(**path)) {
        let message = format!("no index lists this page: link it from a {INDEX} under {MANUAL}");
        findings.push(Finding::new(path, 0, message));
    }
}

#[derive(Default)]
struct Page {
    /// The relative link destinations, each with its line number.
    links: Vec<(usize, String)>,
    anchors: BTreeSet<String>,
}

impl Page {
    /// Reads `#` headings, inline links and link definitions, and skips code.
    fn parse(text: &str) -> Page {
        let (mut page, mut is_fenced, mut open_span) = (Page::default(), false, None);
        for (index, line) in text.lines().enumerate() {
            let is_fence = line.trim_start().starts_with("```");
            is_fenced ^= is_fence;
            if is_fence || is_fenced || line.trim().is_empty() {
                open_span = None;
                continue;
            }
            if line.starts_with('#')
                && let Some(title) = line.trim_start_matches('#').strip_prefix(' ')
            {
                page.add_heading(title);
            }
            let prose = without_code(line, &mut open_span);
            let links = destinations(&prose).filter(|link| !link.contains(':'));
            page.links.extend(links.map(|link| (index + 1, link.to_owned())));
        }
        page
    }

    /// Derives the anchor as GitHub does, which numbers repeated titles.
    fn add_heading(&mut self, title: &str) {
        let visible = destinations(title)
            .fold(title.to_owned(), |title, link| title.replace(&format!("]({link})"), ""));
        let mut slug = visible.trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
}

/// Removes code spans. One can continue on the next line, so `open_span` keeps the number of
/// backticks that opened it.
fn without_code(line: &str, open_span: &mut Option<usize>) -> String {
    let characters: Vec<char> = line.chars().collect();
    let mut prose = String::new();
    for run in characters.chunk_by(|left, right| (*left == '`') == (*right == '`')) {
        match (run.contains(&'`'), *open_span) {
            (true, None) => *open_span = Some(run.len()),
            (true, Some(backticks)) if backticks == run.len() => *open_span = None,
            (false, None) => prose.extend(run),
            (_, Some(_)) => {}
        }
    }
    prose
}

/// The destinations of `[text](destination "title")` and of `[label]: destination`.
fn destinations(line: &str) -> impl Iterator<Item = &str> {
    let inline = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let definition = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let definition = definition.and_then(|(_, rest)| rest.strip_prefix(':'));
    inline.chain(definition).filter_map(|link| link.split_whitespace().next())
}

/// The path from the root that `file` names on `page`, or `None` if it leaves the repository.
fn resolve(page: &str, file: &str) -> Option<String> {
    if file.is_empty() {
        return Some(page.to_owned());
    }
    if file.starts_with('/') {
        return None;
    }
    let mut names: Vec<&str> = page.split('/').collect();
    names.pop();
    for name in file.split('/') {
        match name {
            "" | "." => {}
            ".." => _ = names.pop()?,
            _ => names.push(name),
        }
    }
    Some(names.join("/"))
}
