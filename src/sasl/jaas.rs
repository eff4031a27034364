//! JAAS login configuration. Errors give a line number and never quote the text.

use base::SortedMap;

/// One login module entry.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("Module({class:?})")]
pub struct Module {
    /// Its Java class.
    pub class: String,
    /// Its options, which include passwords.
    pub options: SortedMap<String, String>,
}

impl Module {
    /// The value of an option.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }

    /// Whether an option is `true`.
    pub fn is_set(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The options with a prefix, which is removed.
    pub fn prefixed<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.options.iter().filter_map(move |(key, it)| Some((key.strip_prefix(prefix)?, &**it)))
    }
}

/// Parses `sasl.jaas.config`: `CLASS FLAG KEY=VALUE ...;`.
pub fn parse_inline(text: &str) -> Result<Module, String> {
    let mut parser = Parser { text, rest: text };
    let module = parser.module()?;
    if parser.is_at_end() { Ok(module) } else { Err(parser.expected("only one login module")) }
}

/// Parses a file of sections: `NAME { MODULE ... };`.
pub fn parse_file(text: &str) -> Result<SortedMap<String, Vec<Module>>, String> {
    let mut parser = Parser { text, rest: text };
    let mut sections = SortedMap::new();
    while !parser.is_at_end() {
        let name = parser.value("a section name")?;
        if sections.contains_key(&name) {
            return Err(parser.expected("a section name that is not used yet"));
        }
        parser.require('{')?;
        let mut modules = Vec::new();
        while !parser.take('}') {
            modules.push(parser.module()?);
        }
        parser.require(';')?;
        sections.insert(name, modules);
    }
    Ok(sections)
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn module(&mut self) -> Result<Module, String> {
        const FLAG: &str = "required, requisite, sufficient or optional";
        let class = self.value("a login module class")?;
        let flag = self.value(FLAG)?.to_lowercase();
        if !matches!(&*flag, "required" | "requisite" | "sufficient" | "optional") {
            return Err(self.expected(FLAG));
        }
        let mut options = SortedMap::new();
        while !self.take(';') {
            let key = self.value("an option or ';'")?;
            self.require('=')?;
            options.insert(key, self.value("the option's value")?);
        }
        Ok(Module { class, options })
    }

    /// A word or a quoted string.
    fn value(&mut self, what: &str) -> Result<String, String> {
        if let Some(quote) = ['"', '\''].into_iter().find(|quote| self.take(*quote)) {
            return self.quoted(quote).ok_or_else(|| self.expected("a closing quote"));
        }
        let is_word = |it: char| it.is_alphanumeric() || !it.is_ascii() || "._-$*".contains(it);
        let end = self.rest.find(|it| !is_word(it)).unwrap_or(self.rest.len());
        let word;
        (word, self.rest) = self.rest.split_at(end);
        if word.is_empty() { Err(self.expected(what)) } else { Ok(word.to_owned()) }
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut value = String::new();
        loop {
            match self.next_if(|it| it != '\n')? {
                '\\' => value.push(self.escaped()?),
                other if other == quote => return Some(value),
                other => value.push(other),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.next_if(|_| true)? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let digits = std::iter::from_fn(|| self.next_if(|it| it.is_digit(8))?.to_digit(8));
                let digits = digits.take(if first <= '3' { 2 } else { 1 });
                char::from_u32(digits.fold(first.to_digit(8)?, |code, digit| code * 8 + digit))?
            }
            other => other,
        })
    }

    fn require(&mut self, symbol: char) -> Result<(), String> {
        if self.take(symbol) { Ok(()) } else { Err(self.expected(&format!("'{symbol}'"))) }
    }

    fn take(&mut self, symbol: char) -> bool {
        !self.is_at_end() && self.next_if(|it| it == symbol).is_some()
    }

    fn next_if(&mut self, accepts: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.chars().next().filter(|it| accepts(*it))?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Skips white space and comments.
    fn is_at_end(&mut self) -> bool {
        loop {
            self.rest = self.rest.trim_start_matches(|it| it <= ' ');
            let comment = match self.rest.split_at_checked(2) {
                Some(("//", rest)) => rest.split_once('\n'),
                Some(("/*", rest)) => rest.split_once("*/"),
                _ => return self.rest.is_empty(),
            };
            self.rest = comment.map_or("", |(_, rest)| rest);
        }
    }

    fn expected(&self, what: &str) -> String {
        let line = self.text[..self.text.len() - self.rest.len()].matches('\n').count() + 1;
        format!("line {line}: expected {what}")
    }
}
