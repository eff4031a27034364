//! The manual's pages, for tests that run their commands.

/// The first shell code block of a page that has these words.
#[track_caller]
pub fn shell_block<'a>(page: &'a str, words: &str) -> &'a str {
    let mut blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(words)).expect("the page has the command")
}
