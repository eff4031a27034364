//! The options of a YAML file or a block of properties. Each is taken once, so those that remain
//! are the unsupported ones.

use std::collections::BTreeMap;
use std::path::Path;

use config::properties;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::Flag;

/// Larger whole numbers lose digits in an `f64`.
const NUMBER_MAX: f64 = 1e15;

pub(super) struct Fields {
    file: String,
    /// The option that holds these properties, if they are properties.
    block: Option<&'static str>,
    values: BTreeMap<String, Field>,
    /// The line and block of each option, also after it was taken.
    places: BTreeMap<String, (usize, Option<&'static str>)>,
}

struct Field {
    /// `None` for a list or a mapping.
    text: Option<String>,
    line: usize,
    /// Whether the lines of its text are the following lines of the file.
    is_literal: bool,
}

impl Fields {
    pub(super) fn read(path: &Path, ignored: &[String]) -> Result<Self, String> {
        let (file, text) = (path.display().to_string(), client::read_text(path)?);
        let values = parse_mapping(&text).map_err(|error| {
            let line =
                text.lines().position(|it| it.starts_with('\u{a0}') || it.contains(":\u{a0}"));
            let hint = line.map(|it| format!("; line {} has a no-break space", it + 1));
            format!("cannot parse {file}: {error}{}", hint.unwrap_or_default())
        })?;
        if values.is_empty() {
            return Err(format!("{file} has no options"));
        }
        Ok(Self::new(file, None, values, ignored))
    }

    fn new(
        file: String,
        block: Option<&'static str>,
        mut values: BTreeMap<String, Field>,
        ignored: &[String],
    ) -> Self {
        values.retain(|name, _| !ignored.contains(name));
        let places = values.iter().map(|(name, it)| (name.clone(), (it.line, block))).collect();
        Self { file, block, values, places }
    }

    /// Takes an option whose text is in the format of Java properties.
    pub(super) fn block(&mut self, name: &'static str, ignored: &[String]) -> Result<Self, String> {
        let (start, is_literal) =
            self.values.get(name).map_or((0, false), |it| (it.line, it.is_literal));
        let text = self.text(name)?.unwrap_or_default();
        let entries = properties::entries(&text);
        let entries =
            entries.map_err(|error| self.invalid(name, &format!("is malformed: {error}")))?;
        let fields = entries.into_iter().map(|(key, value)| {
            let line = start + properties::line_of(&text, &key).filter(|_| is_literal).unwrap_or(0);
            (key, Field { text: Some(value), line, is_literal: false })
        });
        Ok(Self::new(self.file.clone(), Some(name), fields.collect(), ignored))
    }

    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, String> {
        match self.values.remove(name).map(|it| it.text) {
            Some(None) => {
                Err(self.invalid(name, "must be text or a number, not a list or mapping"))
            }
            value => Ok(value.flatten()),
        }
    }

    /// Not negative. YAML 1.1, which OMB reads, allows underscores between the digits.
    pub(super) fn number(&mut self, name: &str) -> Result<Option<f64>, String> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let number = text.trim().replace('_', "").parse().ok();
        let number = number.filter(|number| (0.0..=NUMBER_MAX).contains(number));
        let problem = || self.invalid(name, &format!("must be a number from 0, not {text:?}"));
        number.map(Some).ok_or_else(problem)
    }

    pub(super) fn count(&mut self, name: &str) -> Result<Option<u64>, String> {
        match self.number(name)? {
            Some(number) if number.fract() > 0.0 => {
                Err(self.invalid(name, &format!("must be a whole number, not {number}")))
            }
            number => Ok(number.map(|number| number as u64)),
        }
    }

    pub(super) fn boolean(&mut self, name: &str) -> Result<Option<bool>, String> {
        let [yes, no] = [["true", "yes", "on"], ["false", "no", "off"]];
        let choices = [yes.map(|text| (text, true)), no.map(|text| (text, false))];
        self.choice(name, choices.as_flattened())
    }

    /// The case of the value does not matter.
    pub(super) fn choice<T: Copy>(
        &mut self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, String> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let found = choices.iter().find(|(choice, _)| choice.eq_ignore_ascii_case(text.trim()));
        found.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let known = Vec::from_iter(choices.iter().map(|(choice, _)| *choice)).join(", ");
            self.invalid(name, &format!("is {text:?}, but only these are supported: {known}"))
        })
    }

    /// The flags for those of these whole numbers that are present. Each pair is an option's name
    /// and its flag.
    pub(super) fn counts(&mut self, names: &[(&str, &'static str)]) -> Result<Vec<Flag>, String> {
        let mut flags = Vec::new();
        for (name, flag) in names {
            flags.extend(self.count(name)?.map(|count| Flag::new(flag, count, self.origin(name))));
        }
        Ok(flags)
    }

    /// Takes the options whose names match, in the order of their names.
    pub(super) fn take_all(&mut self, matches: impl Fn(&str) -> bool) -> Vec<(String, String)> {
        let taken = self.values.extract_if(.., |name, _| matches(name));
        taken.map(|(name, value)| (name, value.text.unwrap_or_default())).collect()
    }

    /// Adds the options of `defaults` that match and are absent here.
    pub(super) fn inherit(&mut self, defaults: &mut Self, matches: impl Fn(&str) -> bool) {
        for (name, value) in defaults.values.extract_if(.., |name, _| matches(name)) {
            self.places.entry(name.clone()).or_insert((value.line, defaults.block));
            self.values.entry(name).or_insert(value);
        }
    }

    /// Takes the options that have the value with which they change nothing.
    pub(super) fn take_neutral(&mut self, neutral: &[(&str, &str)]) {
        self.values.retain(|name, field| {
            let has = |value: &str| field.text.as_ref().is_some_and(|it| it.trim() == value);
            !neutral.iter().any(|(known, value)| known == name && has(value))
        });
    }

    pub(super) fn require(&self, names: &[&str]) -> Result<(), String> {
        let missing = names.iter().find(|name| !self.values.contains_key(**name));
        missing.map_or(Ok(()), |name| Err(self.invalid(name, "is missing")))
    }

    /// Fails if any option was not taken.
    pub(super) fn finish(self) -> Result<(), String> {
        // A broken continuation line turns a secret into the name of a property.
        let is_safe = |name: &str| {
            let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '.';
            self.block.is_none() || name.contains('.') && name.chars().all(is_plain)
        };
        let mut left = Vec::from_iter(&self.values);
        left.sort_by_key(|(_, field)| field.line);
        let shown = left.iter().map(|(name, field)| {
            let name = if is_safe(name) { name } else { "a malformed property" };
            format!("{name} (line {})", field.line)
        });
        let block = self.block.map_or(String::new(), |it| format!("{it}: "));
        match Vec::from_iter(shown).join(", ") {
            _ if left.is_empty() => Ok(()),
            names => Err(format!(
                "{}: {block}cannot honour {names}; pass --omb-ignore KEY to run without a setting",
                self.file
            )),
        }
    }

    /// The file, the line if the option is present, the block if any, and the name.
    pub(super) fn origin(&self, name: &str) -> String {
        let place = self.places.get(name);
        let line = place.map_or(String::new(), |it| format!(", line {}", it.0));
        let block = place.map_or(self.block, |it| it.1);
        let block = block.map_or(String::new(), |it| format!("{it}: "));
        format!("{}{line}: {block}{name}", self.file)
    }

    pub(super) fn invalid(&self, name: &str, problem: &str) -> String {
        format!("{} {problem}", self.origin(name))
    }
}

/// Reads the parser's events, which keep each scalar's text and need no recursion. An option
/// without a value, or with an empty list or mapping, is absent.
fn parse_mapping(text: &str) -> Result<BTreeMap<String, Field>, String> {
    let mut parser = Parser::new_from_str(text);
    let (mut values, mut anchors) = (BTreeMap::<String, Field>::new(), BTreeMap::new());
    let (mut depth, mut key, mut was_start) = (0, None::<(String, usize)>, false);
    loop {
        let (event, position) = parser.next_token().map_err(|error| {
            // The parser can notice a mistake some lines later.
            let read = values.iter().map(|(name, it)| (it.line, name));
            match read.chain(key.iter().map(|(name, line)| (*line, name))).max() {
                Some((line, name)) => format!("{error}, in or after {name} (line {line})"),
                None => error.to_string(),
            }
        })?;
        let at_line = |problem: &str| format!("line {}: {problem}", position.line());
        let is_literal = matches!(event, Event::Scalar(_, TScalarStyle::Literal, ..));
        let is_start = matches!(event, Event::MappingStart(..) | Event::SequenceStart(..));
        let follows_start = std::mem::replace(&mut was_start, is_start);
        let text = match (event, depth) {
            (Event::StreamEnd, _) => return Ok(values),
            (Event::MappingStart(..), 0) if !values.is_empty() => {
                return Err(at_line("the file has a second document"));
            }
            (Event::Scalar(text, ..), 0) if text.is_empty() => continue,
            (Event::Scalar(..) | Event::SequenceStart(..), 0) => {
                return Err(at_line("expected `name: value`"));
            }
            (Event::MappingStart(..) | Event::SequenceStart(..), _) => {
                depth += 1;
                continue;
            }
            (Event::MappingEnd | Event::SequenceEnd, _) => {
                depth -= 1;
                if depth != 1 || (follows_start && key.take().is_some()) {
                    continue;
                }
                None
            }
            (Event::Scalar(text, TScalarStyle::Plain, ..), 1)
                if key.is_some() && ["", "~", "null"].contains(&&*text.to_lowercase()) =>
            {
                key = None;
                continue;
            }
            (Event::Scalar(text, _, anchor, _), 1) => {
                anchors.insert(anchor, text.clone());
                Some(text)
            }
            (Event::Alias(anchor), 1) => anchors.get(&anchor).cloned(),
            _ => continue,
        };
        match key.take() {
            None => {
                let name = text.ok_or_else(|| at_line("expected the name of an option"))?;
                key = Some((name, position.line()));
            }
            Some((name, line)) if values.contains_key(&name) => {
                return Err(format!("line {line}: {name} is set twice"));
            }
            Some((name, line)) => drop(values.insert(name, Field { text, line, is_literal })),
        }
    }
}
