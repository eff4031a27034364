//! `corelane metadata-shell`: browses the cluster metadata in a node's files.

mod commands;
mod files;

use std::io::{self, BufRead, ErrorKind, IsTerminal, Read, Write};

use metadata::tree::{Directory, Software};

use self::commands::Shell;
use self::files::Loaded;
use crate::cli::ShellOptions;
use crate::{build_info, output};

const LINE_BYTES_MAX: u64 = 64 << 10;
const PROMPT: &str = ">> ";

pub(crate) fn run(options: &ShellOptions) -> Result<(), String> {
    let Loaded { image, warnings } = match (&options.snapshot, &options.directory) {
        (Some(file), _) => files::read_file(file)?,
        (None, Some(directory)) => files::read_directory(directory)?,
        (None, None) => return Err("give --snapshot FILE or --directory DIR".to_owned()),
    };
    for warning in warnings {
        output::error(&warning);
    }
    let software = Software { version: build_info::VERSION, commit: build_info::COMMIT };
    let mut shell = Shell::new(Directory::root(&image, software));
    let mut out = io::BufWriter::new(io::stdout().lock());
    if options.command.is_empty() {
        let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
        let mut input: Box<dyn BufRead> = match is_interactive {
            true => Box::new(io::stdin().lock()),
            false => Box::new(io::BufReader::new(text_file::decode_stream(io::stdin()))),
        };
        return run_repl(&mut shell, &mut input, &mut out, is_interactive);
    }
    match shell.run_one(&options.command, &mut out) {
        Ok(Ok(())) => ignore_broken_pipe(out.flush()),
        Ok(Err(message)) => Err(message),
        Err(error) => ignore_broken_pipe(Err(error)),
    }
}

/// Runs commands until the end of the input or `exit`.
fn run_repl(
    shell: &mut Shell<'_>,
    input: &mut impl BufRead,
    out: &mut impl Write,
    is_interactive: bool,
) -> Result<(), String> {
    loop {
        if is_interactive {
            let prompted = out.write_all(PROMPT.as_bytes());
            ignore_broken_pipe(prompted.and_then(|()| out.flush()))?;
        }
        let Some(line) = next_line(input)? else {
            // Ends the prompt's line.
            return ignore_broken_pipe(if is_interactive { writeln!(out) } else { Ok(()) });
        };
        let result = match shlex::split(&line) {
            None => writeln!(out, "close the quote, or remove the final backslash").map(|()| false),
            Some(words) => shell.run(&words, out),
        };
        match result.and_then(|should_exit| out.flush().map(|()| should_exit)) {
            Ok(false) => {}
            Ok(true) => return Ok(()),
            Err(error) => return ignore_broken_pipe(Err(error)),
        }
    }
}

fn next_line(input: &mut impl BufRead) -> Result<Option<String>, String> {
    let unreadable = |error| format!("cannot read standard input: {error}");
    let mut line = Vec::new();
    let read = input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
    read.map_err(unreadable)?;
    if line.len() as u64 == LINE_BYTES_MAX && line.last() != Some(&b'\n') {
        return Err(format!("a line has more than {LINE_BYTES_MAX} bytes; give shorter commands"));
    }
    (!line.is_empty()).then(|| text_file::decode(&line).map_err(unreadable)).transpose()
}

fn ignore_broken_pipe(result: io::Result<()>) -> Result<(), String> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write to standard output: {error}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// A log that Apache Kafka wrote.
    const LOG: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../quorum/testdata/kafka/00000000000000000000.log");

    fn shell_output(input: &str) -> String {
        let loaded = files::read_file(Path::new(LOG)).unwrap();
        assert_eq!(loaded.warnings, Vec::<String>::new());
        let software = Software { version: "9.9", commit: "0123abc" };
        let mut shell = Shell::new(Directory::root(&loaded.image, software));
        let mut out = Vec::new();
        run_repl(&mut shell, &mut input.as_bytes(), &mut out, false).unwrap();
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn tree_matches_kafka_metadata_shell() {
        assert_eq!(shell_output("tree /image"), include_str!("testdata/kafka_shell_tree.txt"));
        assert_eq!(shell_output("cat /local/*"), "0123abc\n9.9\n");
    }

    #[test]
    fn output_matches_kafka_metadata_shell() {
        assert_eq!(
            shell_output(include_str!("testdata/kafka_shell_input.txt")),
            include_str!("testdata/kafka_shell_output.txt")
        );
    }

    #[test]
    fn find_prints_expanded_glob_paths() {
        let found = shell_output("cd image\nfind topics/byName/or*/id");
        assert_eq!(found, "/image/topics/byName/orders/id\n");
    }

    #[test]
    fn quotes_and_escapes_group_words() {
        let output = shell_output("pwd a\\ b \"c d\"'e' # comment\r\n");
        assert!(output.starts_with("unrecognized arguments: 'a b c de'"), "{output}");
    }

    #[test]
    fn usage_errors_do_not_end_the_shell() {
        for (line, expected) in [
            ("foo", "invalid choice: 'foo' (choose from 'cat', 'cd', 'exit'"),
            ("cat", "too few arguments: cat needs a path"),
            ("pwd x y", "unrecognized arguments: 'x y'"),
            ("cat 'x", "close the quote"),
        ] {
            let output = shell_output(&format!("{line}\npwd"));
            assert!(output.starts_with(expected) && output.ends_with("\n/\n"), "{output}");
        }
        let mut long = vec![b'x'; 70_000].into_iter().collect::<std::collections::VecDeque<_>>();
        assert!(next_line(&mut long).expect_err("too long").contains("shorter"));
    }

    #[test]
    fn help_has_every_command() {
        let output = shell_output("help");
        for name in ["cat", "cd", "exit", "find", "help", "ls", "pwd", "tree"] {
            assert!(output.lines().any(|line| line.starts_with(&format!("  {name} "))), "{output}");
        }
    }

    #[test]
    fn interactive_mode_prints_a_prompt() {
        let image = metadata::Image::default();
        let software = Software { version: "9.9", commit: "0123abc" };
        let mut shell = Shell::new(Directory::root(&image, software));
        let mut out = Vec::new();
        let read = run_repl(&mut shell, &mut "pwd\n".as_bytes(), &mut out, true);
        assert_eq!((read, &*out), (Ok(()), &b">> /\n>> \n"[..]));
    }
}
