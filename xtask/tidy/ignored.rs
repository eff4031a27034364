//! An ignored test must run somewhere.
//!
//! `cargo xtask campaign` runs the black-box tests within a module whose name ends in `campaign`.
//! Any other ignored test must be named in a string, either by a test that starts it as a process,
//! or by a command of `xtask`.

use super::Finding;
use crate::tree::Tree;

const BLACKBOX: &str = "tests/blackbox/cases/";

/// Finds ignored tests that nothing selects.
pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let sources = || tree.iter().filter(|(path, _)| path.ends_with(".rs"));
    for (path, text) in sources().filter(|(_, text)| text.contains("#[ignore")) {
        let Ok(file) = syn::parse_file(text) else { continue };
        let module = format!("{}/", path.trim_end_matches(".rs"));
        for (module, test) in ignored_tests(&module, &file.items) {
            let is_campaign = path.starts_with(BLACKBOX) && module.contains("campaign/");
            let names = [format!("\"{test}\""), format!("::{test}\""), format!("--exact {test} ")];
            let is_named = sources().any(|(_, text)| names.iter().any(|name| text.contains(name)));
            if !is_campaign && !is_named {
                let message = format!("no step, campaign or test runs the ignored test `{test}`");
                findings.push(Finding::new(path, test.span().start().line, message));
            }
        }
    }
}

/// The ignored functions among `items` and in their inline modules, each with its module.
fn ignored_tests<'a>(module: &str, items: &'a [syn::Item]) -> Vec<(String, &'a syn::Ident)> {
    let tests = |item: &'a syn::Item| match item {
        syn::Item::Fn(function) if function.attrs.iter().any(|it| it.path().is_ident("ignore")) => {
            vec![(module.to_owned(), &function.sig.ident)]
        }
        syn::Item::Mod(syn::ItemMod { ident, content: Some((_, items)), .. }) => {
            ignored_tests(&format!("{module}{ident}/"), items)
        }
        _ => Vec::new(),
    };
    items.iter().flat_map(tests).collect()
}
