//! `sasl.kerberos.principal.to.local.rules`: user names for Kerberos principals.

use regex::{Captures, Regex};

/// `RULE:[COMPONENTS:FORMAT](FILTER)s/FROM/TO/g/L`. All parts after the brackets are optional.
const SYNTAX: &str =
    r"^RULE:\[([0-9]+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$";

/// Rules, of which the first matching one applies.
#[derive(Debug)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Custom(Custom),
}

#[derive(Debug)]
struct Custom {
    /// Matches a principal with the right number of components, written as `REALM/ONE/TWO`.
    shape: Regex,
    format: String,
    filter: Option<Regex>,
    /// The pattern, its replacement, and the most replacements (0 for all).
    substitution: Option<(Regex, String, usize)>,
    case: fn(&str) -> String,
}

impl KerberosRules {
    /// Parses the rules. The error names the invalid one.
    pub fn parse<'a>(rules: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let parse = |text| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => Custom::parse(text).map(Rule::Custom).ok_or(format!("invalid rule {text:?}")),
        };
        rules.into_iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// The user for `NAME[/HOST]@REALM`, if a rule gives one.
    pub fn user(&self, principal: &str, default_realm: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@')?;
        // An escaped separator would let one principal pass for another.
        if principal.contains('\\') || realm.contains(['/', '@']) || name.split('/').count() > 2 {
            return None;
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default if realm == default_realm => name.split('/').next().map(str::to_owned),
            Rule::Default => None,
            Rule::Custom(rule) => rule.apply(&format!("{realm}/{name}")),
        });
        user.filter(|user| !user.is_empty() && !user.contains(['/', '@']))
    }
}

impl Custom {
    fn parse(text: &str) -> Option<Self> {
        let parts = Regex::new(SYNTAX).ok()?.captures(text)?;
        let part = |index| parts.get(index).map(|it| it.as_str());
        let components: u8 = parts[1].parse().ok()?;
        let shape =
            Regex::new(&format!("^([^/]*){}$", "/([^/]*)".repeat(components.into()))).ok()?;
        let substitution = match part(4) {
            None => None,
            Some(from) => {
                let from = Regex::new(from).ok()?;
                let to = template(&parts[5], &from, 0)?;
                Some((from, to, usize::from(part(6).is_none())))
            }
        };
        Some(Self {
            format: template(&parts[2], &shape, 1)?,
            shape,
            filter: part(3).map(|it| Regex::new(&format!("^(?:{it})$"))).transpose().ok()?,
            substitution,
            case: match part(7) {
                Some("L") => str::to_lowercase,
                Some(_) => str::to_uppercase,
                None => str::to_owned,
            },
        })
    }

    fn apply(&self, principal: &str) -> Option<String> {
        let mut user = String::new();
        self.shape.captures(principal)?.expand(&self.format, &mut user);
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&user)) {
            return None;
        }
        if let Some((from, to, limit)) = &self.substitution {
            user = from.replacen(&user, *limit, to).into_owned();
        }
        Some((self.case)(&user))
    }
}

/// Converts a Java replacement, in which `$N` means group `N + offset` of `pattern`.
fn template(text: &str, pattern: &Regex, offset: usize) -> Option<String> {
    let mut is_valid = true;
    let special = Regex::new(r"\\(.)|\$([0-9]?)").ok()?;
    let converted = special.replace_all(text, |found: &Captures<'_>| match found.get(1) {
        Some(escaped) => escaped.as_str().replace('$', "$$"),
        None => {
            let group = found[2].parse().map_or(usize::MAX, |group: usize| group + offset);
            is_valid &= group < pattern.captures_len();
            format!("${{{group}}}")
        }
    });
    is_valid.then(|| converted.into_owned())
}
