//! The commands of the shell (`org.apache.kafka.shell.command`).

use std::io::{self, Write};

use metadata::tree::{Directory, Found, Node, has_pattern};

/// Command names and their help texts.
const COMMANDS: [(&str, &str); 8] = [
    ("cat", "Print files."),
    ("find", "Print all paths below a directory."),
    ("ls", "List a directory."),
    ("tree", "Print a subtree with its contents."),
    ("cd", "Change directory."),
    ("exit", "Quit."),
    ("help", "List the commands."),
    ("pwd", "Print the current path."),
];
/// How many leading [`COMMANDS`] are also accepted as command-line arguments.
const NON_INTERACTIVE_COMMANDS: usize = 4;
const INDENT: usize = 2;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct UsageError(pub(super) String);

/// A parsed command, with unresolved paths.
#[derive(Debug, PartialEq, Eq)]
enum Command<'a> {
    Empty,
    Cat(&'a [String]),
    Find(&'a [String]),
    Ls(&'a [String]),
    Tree(&'a [String]),
    Cd(Option<&'a str>),
    Exit,
    Help,
    Pwd,
}

impl<'a> Command<'a> {
    /// Accepts only the commands in `known`.
    fn parse(words: &'a [String], known: &[(&str, &str)]) -> Result<Self, UsageError> {
        let Some((name, paths)) = words.split_first() else { return Ok(Command::Empty) };
        if !known.iter().any(|(known, _)| known == name) {
            let mut names: Vec<String> =
                known.iter().map(|(name, _)| format!("'{name}'")).collect();
            names.sort();
            let names = names.join(", ");
            return Err(UsageError(format!("invalid choice: '{name}' (choose from {names})")));
        }
        let command = match name.as_str() {
            "cat" | "tree" if paths.is_empty() => {
                return Err(UsageError(format!("too few arguments: {name} needs a path")));
            }
            "cat" => Command::Cat(paths),
            "tree" => Command::Tree(paths),
            "find" => Command::Find(paths),
            "ls" => Command::Ls(paths),
            "cd" if paths.len() < 2 => Command::Cd(paths.first().map(String::as_str)),
            "exit" if paths.is_empty() => Command::Exit,
            "help" if paths.is_empty() => Command::Help,
            "pwd" if paths.is_empty() => Command::Pwd,
            _ => {
                let surplus = paths.join(" ");
                return Err(UsageError(format!("unrecognized arguments: '{surplus}'")));
            }
        };
        Ok(command)
    }
}

/// The metadata tree and the working directory.
#[derive(Debug)]
pub(super) struct Shell<'a> {
    root: Directory<'a>,
    working_directory: String,
}

impl<'a> Shell<'a> {
    pub(super) fn new(root: Directory<'a>) -> Self {
        Self { root, working_directory: "/".to_owned() }
    }

    /// Runs one input line, or prints its usage error. Returns true for `exit`.
    pub(super) fn run(&mut self, words: &[String], out: &mut impl Write) -> io::Result<bool> {
        match Command::parse(words, &COMMANDS) {
            Ok(Command::Exit) => return Ok(true),
            Ok(command) => self.execute(&command, out)?,
            Err(UsageError(message)) => writeln!(out, "{message}")?,
        }
        Ok(false)
    }

    /// Runs the command given as command-line arguments.
    pub(super) fn run_one(
        &mut self,
        words: &[String],
        out: &mut impl Write,
    ) -> io::Result<Result<(), UsageError>> {
        match Command::parse(words, &COMMANDS[..NON_INTERACTIVE_COMMANDS]) {
            Ok(command) => self.execute(&command, out).map(Ok),
            Err(usage) => Ok(Err(usage)),
        }
    }

    fn execute(&mut self, command: &Command<'_>, out: &mut impl Write) -> io::Result<()> {
        match command {
            Command::Empty | Command::Exit => Ok(()),
            Command::Cat(paths) => self.cat(paths, out),
            Command::Tree(paths) => self.tree(paths, out),
            Command::Find(paths) => self.find(paths, out),
            Command::Ls(paths) => self.ls(paths, out),
            Command::Cd(path) => self.cd(path.unwrap_or("/"), out),
            Command::Pwd => writeln!(out, "{}", self.working_directory),
            Command::Help => {
                writeln!(out, "The metadata of a cluster, as a tree of directories and files.\n")?;
                let mut commands = COMMANDS;
                commands.sort_unstable();
                for (name, help) in commands {
                    writeln!(out, "  {name:6} {help}")?;
                }
                Ok(())
            }
        }
    }

    fn look_up(&self, path: &str) -> Vec<Found<'a>> {
        self.root.look_up(&self.working_directory, path)
    }

    fn cat(&self, paths: &[String], out: &mut impl Write) -> io::Result<()> {
        for path in paths {
            let found = self.look_up(path);
            if found.is_empty() {
                writeln!(out, "cat: {path}: No such file or directory.")?;
            }
            for found in found {
                match found.node {
                    Node::Directory(_) => writeln!(out, "cat: {path}: Is a directory")?,
                    Node::File(file) => writeln!(out, "{}", file.text())?,
                }
            }
        }
        Ok(())
    }

    fn tree(&self, paths: &[String], out: &mut impl Write) -> io::Result<()> {
        for path in paths {
            let found = self.look_up(path);
            if found.is_empty() {
                writeln!(out, "tree: {path}: No such file or directory.")?;
            }
            for found in found {
                print_tree(&found.node, 0, out)?;
            }
        }
        Ok(())
    }

    fn find(&self, paths: &[String], out: &mut impl Write) -> io::Result<()> {
        for path in paths_or_current(paths) {
            let found = self.look_up(path);
            if found.is_empty() {
                writeln!(out, "find: {path}: no such file or directory.")?;
            }
            for found in found {
                // Kafka prints the glob here instead of the matching path.
                let path = if has_pattern(path) { found.path() } else { path.to_owned() };
                print_paths(&path, Some(found.node), out)?;
            }
        }
        Ok(())
    }

    fn ls(&self, paths: &[String], out: &mut impl Write) -> io::Result<()> {
        let (mut files, mut directories) = (Vec::new(), Vec::new());
        for path in paths_or_current(paths) {
            let found = self.look_up(path);
            if found.is_empty() {
                writeln!(out, "ls: {path}: no such file or directory.")?;
            }
            for found in found {
                match found.node {
                    Node::Directory(directory) => {
                        directories.push((found.name().to_owned(), directory.names()));
                    }
                    Node::File(_) => files.push(found.name().to_owned()),
                }
            }
        }
        for file in &files {
            writeln!(out, "{file}")?;
        }
        let has_titles = !files.is_empty() || directories.len() > 1;
        let mut is_first = files.is_empty();
        for (name, children) in directories {
            if has_titles && !children.is_empty() {
                let separator = if is_first { "" } else { "\n" };
                writeln!(out, "{separator}{name}:")?;
            }
            is_first = false;
            for child in children {
                writeln!(out, "{child}")?;
            }
        }
        Ok(())
    }

    fn cd(&mut self, path: &str, out: &mut impl Write) -> io::Result<()> {
        let found = self.look_up(path);
        if found.is_empty() {
            return writeln!(out, "cd: {path}: no such directory.");
        }
        for found in found {
            match found.node {
                Node::Directory(_) => self.working_directory = found.path(),
                Node::File(_) => writeln!(out, "cd: {path}: not a directory.")?,
            }
        }
        Ok(())
    }
}

fn paths_or_current(paths: &[String]) -> Vec<&str> {
    let mut given: Vec<&str> = paths.iter().map(String::as_str).collect();
    given.retain(|path| !path.is_empty());
    if given.is_empty() {
        given.push(".");
    }
    given
}

/// Prints a subtree with its file contents (`ShellNodePrinter`).
fn print_tree(node: &Node<'_>, depth: usize, out: &mut impl Write) -> io::Result<()> {
    match node {
        Node::File(file) => writeln!(out, "{:1$}{2}", "", depth * INDENT, file.text()),
        Node::Directory(directory) => {
            for name in directory.names() {
                writeln!(out, "{:1$}{name}:", "", depth * INDENT)?;
                if let Some(child) = directory.child(&name) {
                    print_tree(&child, depth + 1, out)?;
                }
            }
            Ok(())
        }
    }
}

/// Prints the paths of a subtree. An entry of [`Directory::names`] may have no node; Kafka's shell
/// fails there.
fn print_paths(path: &str, node: Option<Node<'_>>, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "{path}")?;
    let Some(Node::Directory(directory)) = node else { return Ok(()) };
    for name in directory.names() {
        let separator = if path == "/" { "" } else { "/" };
        print_paths(&format!("{path}{separator}{name}"), directory.child(&name), out)?;
    }
    Ok(())
}
