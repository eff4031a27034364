//! The options of a YAML file or a block of properties. Each is taken once, so those that remain
//! are the unsupported ones.

use std::collections::BTreeMap;
use std::path::Path;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::Flag;

/// Larger whole numbers lose digits in an `f64`.
const NUMBER_MAX: f64 = 1e15;

pub(super) struct Fields {
    /// The file, and the block if these are properties.
    place: String,
    /// `None` for a list or a mapping.
    values: BTreeMap<String, Option<String>>,
}

impl Fields {
    pub(super) fn read(path: &Path, ignored: &[String]) -> Result<Self, String> {
        let (place, text) = (path.display().to_string(), client::read_text(path)?);
        let mut values =
            parse_mapping(&text).map_err(|it| format!("cannot parse {place}: {it}"))?;
        if values.is_empty() {
            return Err(format!("{place} has no options"));
        }
        values.retain(|name, _| !ignored.contains(name));
        Ok(Self { place, values })
    }

    /// Takes an option whose text is in the format of Java properties.
    pub(super) fn block(&mut self, name: &str, ignored: &[String]) -> Result<Self, String> {
        // The byte order mark makes the parser read UTF-8.
        let text = format!("\u{feff}{}", self.text(name)?.unwrap_or_default());
        let pairs = config::parse_properties(text.as_bytes());
        let pairs = pairs.map_err(|error| self.invalid(name, &format!("is malformed: {error}")))?;
        let kept = pairs.iter().filter(|(name, _)| !ignored.contains(name));
        let values = kept.map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
        Ok(Self { place: self.origin(name), values })
    }

    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, String> {
        match self.values.remove(name) {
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
        taken.map(|(name, value)| (name, value.unwrap_or_default())).collect()
    }

    /// Adds the options of `defaults` that match and are absent here.
    pub(super) fn inherit(&mut self, defaults: &mut Self, matches: impl Fn(&str) -> bool) {
        for (name, value) in defaults.take_all(matches) {
            self.values.entry(name).or_insert(Some(value));
        }
    }

    pub(super) fn require(&self, names: &[&str]) -> Result<(), String> {
        let missing = names.iter().find(|name| !self.values.contains_key(**name));
        missing.map_or(Ok(()), |name| Err(self.invalid(name, "is missing")))
    }

    /// Fails if any option was not taken.
    pub(super) fn finish(self) -> Result<(), String> {
        // A broken continuation line turns a secret into the name of a property.
        let is_property = self.place.ends_with("Config");
        let is_safe = |name: &str| {
            let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '.';
            !is_property || name.contains('.') && name.chars().all(is_plain)
        };
        let shown =
            |name: &String| if is_safe(name) { name.clone() } else { "a malformed line".into() };
        match Vec::from_iter(self.values.keys().map(shown)).join(", ") {
            _ if self.values.is_empty() => Ok(()),
            names => Err(format!(
                "{}: cannot honour {names}; --omb-ignore NAME runs without an option",
                self.place
            )),
        }
    }

    pub(super) fn origin(&self, name: &str) -> String {
        format!("{}: {name}", self.place)
    }

    pub(super) fn invalid(&self, name: &str, problem: &str) -> String {
        format!("{} {problem}", self.origin(name))
    }
}

/// Reads the parser's events, which keep each scalar's text and need no recursion. An option
/// without a value is absent.
fn parse_mapping(text: &str) -> Result<BTreeMap<String, Option<String>>, String> {
    let mut parser = Parser::new_from_str(text);
    let (mut values, mut anchors) = (BTreeMap::new(), BTreeMap::new());
    let (mut depth, mut key) = (0, None);
    loop {
        let (event, position) = parser.next_token().map_err(|error| error.to_string())?;
        let at_line = |problem: &str| format!("line {}: {problem}", position.line());
        let value = match (event, depth) {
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
                if depth != 1 {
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
            None => key = Some(value.ok_or_else(|| at_line("expected the name of an option"))?),
            Some(name) if values.contains_key(&name) => {
                return Err(at_line(&format!("{name} is set twice")));
            }
            Some(name) => drop(values.insert(name, value)),
        }
    }
}
