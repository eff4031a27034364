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
        if let Err(message) = check_usage(words, &COMMANDS) {
            return writeln!(out, "{message}").map(|()| false);
        }
        self.execute(words, out)?;
        Ok(words == ["exit"])
    }

    /// Runs the command given as command-line arguments, or returns its usage error.
    pub(super) fn run_one(
        &mut self,
        words: &[String],
        out: &mut impl Write,
    ) -> io::Result<Result<(), String>> {
        match check_usage(words, &COMMANDS[..NON_INTERACTIVE_COMMANDS]) {
            Ok(()) => self.execute(words, out).map(Ok),
            usage => Ok(usage),
        }
    }

    fn execute(&mut self, words: &[String], out: &mut impl Write) -> io::Result<()> {
        let Some((name, paths)) = words.split_first() else { return Ok(()) };
        match name.as_str() {
            "cat" => self.cat(paths, out),
            "tree" => self.tree(paths, out),
            "find" => self.find(paths, out),
            "ls" => self.ls(paths, out),
            "cd" => self.cd(paths.first().map_or("/", String::as_str), out),
            "pwd" => writeln!(out, "{}", self.working_directory),
            "help" => {
                writeln!(out, "The metadata of a cluster, as a tree of directories and files.\n")?;
                let mut commands = COMMANDS;
                commands.sort_unstable();
                for (name, help) in commands {
                    writeln!(out, "  {name:6} {help}")?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The nodes that match a path. If there are none, it prints Kafka's message for the command.
    fn look_up(
        &self,
        command: &str,
        path: &str,
        out: &mut impl Write,
    ) -> io::Result<Vec<Found<'a>>> {
        let found = self.root.look_up(&self.working_directory, path);
        if found.is_empty() {
            let message = match command {
                "cat" | "tree" => "No such file or directory.",
                "cd" => "no such directory.",
                _ => "no such file or directory.",
            };
            writeln!(out, "{command}: {path}: {message}")?;
        }
        Ok(found)
    }

    fn cat(&self, paths: &[String], out: &mut impl Write) -> io::Result<()> {
        for path in paths {
            for found in self.look_up("cat", path, out)? {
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
            for found in self.look_up("tree", path, out)? {
                print_tree(&found.node, 0, out)?;
            }
        }
        Ok(())
    }

    fn find(&self, paths: &[String], out: &mut impl Write) -> io::Result<()> {
        for path in paths_or_current(paths) {
            for found in self.look_up("find", path, out)? {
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
            for found in self.look_up("ls", path, out)? {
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
        for found in self.look_up("cd", path, out)? {
            match found.node {
                Node::Directory(_) => self.working_directory = found.path(),
                Node::File(_) => writeln!(out, "cd: {path}: not a directory.")?,
            }
        }
        Ok(())
    }
}

/// Accepts only the commands in `known`, each with the number of paths that it takes.
fn check_usage(words: &[String], known: &[(&str, &str)]) -> Result<(), String> {
    let Some((name, paths)) = words.split_first() else { return Ok(()) };
    if !known.iter().any(|(known, _)| known == name) {
        let mut names: Vec<String> = known.iter().map(|(name, _)| format!("'{name}'")).collect();
        names.sort();
        return Err(format!("invalid choice: '{name}' (choose from {})", names.join(", ")));
    }
    match (name.as_str(), paths.len()) {
        ("cat" | "tree", 0) => Err(format!("too few arguments: {name} needs a path")),
        ("cd", 2..) | ("exit" | "help" | "pwd", 1..) => {
            Err(format!("unrecognized arguments: '{}'", paths.join(" ")))
        }
        _ => Ok(()),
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
