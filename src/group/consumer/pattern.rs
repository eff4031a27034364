//! Regular expressions over topic names, in RE2 syntax and with bounded size.

use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::hir::{Hir, Look};

use super::matcher::Matcher;

/// Four for each byte of the longest string of the protocol. Only counted repetitions need more.
const STATES_MAX: usize = 1 << 17;
/// Stops the compilation of nested repetitions early.
const AUTOMATON_BYTES_MAX: usize = 8 << 20;
const NESTING_MAX: u32 = 100;
/// Topic names are ASCII, so DEL, which none contains, stands for every other character.
const NOT_ASCII: char = '\x7f';
/// The Unicode classes that contain characters of topic names, with those characters.
const UNICODE_CLASSES: [(&[&str], &str); 10] = [
    (&["Any"], "[:ascii:]"),
    (&["L", "Latin"], "a-zA-Z"),
    (&["Ll"], "a-z"),
    (&["Lu"], "A-Z"),
    (&["N", "Nd"], "0-9"),
    (&["P"], r"._\-"),
    (&["Pc"], "_"),
    (&["Pd"], r"\-"),
    (&["Po"], "."),
    (&["Common"], r"0-9._\-"),
];

const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// Compiles an expression that must match whole names. The error says what is wrong, without
/// repeating the expression.
pub(super) fn compile(regex: &str) -> Result<Matcher, String> {
    automaton(regex).map(Matcher::new)
}

fn automaton(regex: &str) -> Result<NFA, String> {
    let mut parser = regex_syntax::ParserBuilder::new();
    parser.unicode(false).utf8(false).octal(true).nest_limit(NESTING_MAX);
    let parsed = parser.build().parse(&translate(regex)?).map_err(|error| match error {
        regex_syntax::Error::Parse(error) => error.kind().to_string(),
        regex_syntax::Error::Translate(error) => error.kind().to_string(),
        other => other.to_string(),
    })?;
    let whole = Hir::concat(vec![Hir::look(Look::Start), parsed, Hir::look(Look::End)]);
    let config = NFA::config()
        .utf8(false)
        .which_captures(WhichCaptures::Implicit)
        .nfa_size_limit(Some(AUTOMATON_BYTES_MAX));
    let automaton = NFA::compiler().configure(config).build_from_hir(&whole).ok();
    let automaton = automaton
        .filter(|it| it.states().len() <= STATES_MAX)
        .ok_or_else(|| format!("it needs more than {STATES_MAX} states"))?;
    automaton.look_set_any().available().map_err(|error| error.to_string())?;
    Ok(automaton)
}

/// Rewrites what `regex_syntax` would read differently from RE2.
fn translate(mut rest: &str) -> Result<String, String> {
    let mut output = String::new();

    // The number of repetition operators in a row. Only `?` may follow one.
    let mut operators = 0;
    while let Some(next) = take(&mut rest) {
        let counted = if next == '{' { repetition_length(rest) } else { None };
        let is_operator = "*+?".contains(next) || counted.is_some();
        operators = if is_operator { operators + 1 } else { 0 };
        if operators > 1 + usize::from(next == '?') {
            return Err("a repetition operator follows another".into());
        }
        match next {
            '\\' => translate_escape(&mut rest, &mut output)?,
            '[' => translate_class(&mut rest, &mut output)?,
            '{' if let Some(length) = counted => {
                output.extend(["{", &rest[..length]]);
                rest = &rest[length..];
            }
            '{' => output.push_str(r"\{"),
            other => output.push(other.min(NOT_ASCII)),
        }
    }
    Ok(output)
}

/// Translates what follows `[`. RE2 has no set operations, and a dash that cannot form a range is a
/// literal, so every character is written as an escape.
fn translate_class(rest: &mut &str, output: &mut String) -> Result<(), String> {
    output.push_str(if skip(rest, "^") { "[^" } else { "[" });
    let start = output.len();
    while output.len() == start || !skip(rest, "]") {
        if rest.starts_with("[:")
            && let Some((opened, after)) = rest.split_once(":]")
        {
            let name = opened.get(2..).unwrap_or_default();
            if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return Err("a named character class is unknown".into());
            }
            output.extend(["[:", name, ":]"]);
            *rest = after;
        } else if rest.strip_prefix('\\').is_some_and(|it| it.starts_with(is_class_letter)) {
            *rest = &rest[1..];
            translate_escape(rest, output)?;
        } else {
            let low = class_character(rest)?;
            let is_range = !rest.starts_with("-]") && skip(rest, "-");
            let high = if is_range { class_character(rest)? } else { low };
            if high < low {
                return Err("a range in a character class ends before its start".into());
            }
            output.extend([&literal(low), "-", &literal(high)]);
        }
    }
    output.push(']');
    Ok(())
}

fn class_character(rest: &mut &str) -> Result<u32, String> {
    match take(rest).ok_or("a character class is not closed")? {
        '\\' => escaped_character(rest),
        other => Ok(other.into()),
    }
}

/// Translates what follows a backslash.
fn translate_escape(rest: &mut &str, output: &mut String) -> Result<(), String> {
    let escape = *rest;
    match take(rest) {
        Some('Q') => {
            let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            output.extend(quoted.chars().map(|it| literal(it.into())));
            *rest = after;
        }
        Some(letter @ ('p' | 'P')) => {
            let (name, after) = braced(rest).or(rest.split_at_checked(1)).unwrap_or_default();
            let negation = if name.starts_with('^') == (letter == 'p') { "^" } else { "" };
            let name = name.strip_prefix('^').unwrap_or(name);
            let class = UNICODE_CLASSES.iter().find(|(names, _)| names.contains(&name));
            let (_, items) = class.ok_or("a Unicode class is unknown or matches no topic name")?;
            output.extend(["[", negation, items, "]"]);
            *rest = after;
        }
        Some(letter) if is_class_letter(letter) || "AzbB".contains(letter) => {
            output.extend(['\\', letter])
        }
        _ => {
            *rest = escape;
            output.push_str(&literal(escaped_character(rest)?));
        }
    }
    Ok(())
}

/// Reads an escape that stands for one character, after its backslash.
fn escaped_character(rest: &mut &str) -> Result<u32, String> {
    let escape = *rest;
    let (digits, after, radix) = match take(rest).ok_or("it ends in a backslash")? {
        '1'..='7' if !rest.starts_with(|it: char| it.is_digit(8)) => {
            return Err("backreferences are not supported".into());
        }
        '0'..='7' => {
            let length = escape.chars().take(3).take_while(|it| it.is_digit(8)).count();
            (&escape[..length], &escape[length..], 8)
        }
        'x' => {
            let (digits, after) = braced(rest).or(rest.split_at_checked(2)).unwrap_or_default();
            (digits, after, 16)
        }
        letter if letter.is_ascii_alphanumeric() => {
            let code = "a tnvfr".find(letter).ok_or("an escape sequence is unknown")?;
            // These are the control characters from BEL on.
            return Ok(7 + code as u32);
        }
        other => return Ok(other.into()),
    };
    *rest = after;
    let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'));
    code.filter(|it| *it <= char::MAX.into()).ok_or_else(|| "invalid hexadecimal escape".into())
}

fn is_class_letter(letter: char) -> bool {
    "dDsSwWpP".contains(letter)
}

fn literal(code: u32) -> String {
    format!(r"\x{:02x}", code.min(NOT_ASCII.into()))
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|after| *rest = after).is_some()
}

fn take(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

fn braced(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix('{')?.split_once('}')
}

/// The length of a leading `2}`, `2,}` or `2,5}`.
fn repetition_length(text: &str) -> Option<usize> {
    let is_digit = |it: char| it.is_ascii_digit();
    let rest = text.strip_prefix(is_digit)?.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest).trim_start_matches(is_digit);
    Some(text.len() - rest.strip_prefix('}')?.len())
}

#[cfg(test)]
mod tests {
    use regex_automata::nfa::thompson::pikevm::PikeVM;

    use super::*;

    fn matches(matcher: &mut Matcher, name: &str) -> bool {
        matcher.matches(name, &mut { usize::MAX }).expect("it has no limit")
    }

    #[test]
    fn patterns_match_whole_names() {
        let cases = [
            ("a|ab", "ab", "abc"),
            ("(^a.*)|(^b)", "a.1", "ca"),
            (r"(?i)t\d{2,3}?", "T12", "t1"),
            (r"\Qa.b\E+", "a.bb", "axb"),
            (r"\pL\p{Nd}\P{Lu}[\p{^L}]", "a1b-", "a1B-"),
            (r"[\w-.]+", "a-.", ""),
            ("[a&&b][[:digit:]][^]x][[y]", "a1zy", "a1xy"),
            ("a|b{|c{,2}|[é-ü]", "a", "cc"),
            (r"\x{61}\142\x63|\<d", "abc", "d"),
            ("[a-z--]+", "a-", "."),
            ("[+--]", "-", "."),
            ("[]-_]", "_", "-"),
            (r"[\W-a]+", "-a.", "b"),
            ("[--0][a-][^-a]", ".-b", ".--"),
            ("[[:digit:]-a][a-c-e]", "--", "1d"),
            (r"[\pN-a][\55-\x{2e}]\_", "-._", "A._"),
            ("[a~~b][a&&-.]", "b-", "c-"),
            ("(a*)*b", "aab", &"a".repeat(249)),
        ];
        for (regex, matching, other) in cases {
            let matcher = &mut compile(regex).expect(regex);
            assert!(matches(matcher, matching) && !matches(matcher, other), "{regex}");
        }
    }

    #[test]
    fn the_work_for_sorted_names_hardly_depends_on_the_number_of_alternatives() {
        let each = (0..2_000).map(|it| format!(r"(^t{it:04}\..+)"));
        let matcher = &mut compile(&Vec::from_iter(each).join("|")).unwrap();
        let names = (0..20_000).map(|it| format!("t{:04}.orders.{}", it / 5, it % 5));
        let mut work = 60_000;
        let found =
            names.filter(|name| matcher.matches(name, &mut work).expect("it has work left"));
        assert_eq!(found.count(), 10_000);
    }

    #[test]
    fn one_name_can_take_several_slices() {
        let (matcher, name) = (&mut compile("(?:.?){9000}").unwrap(), "a".repeat(100));
        let mut slices = (1..).map(|slice| (slice, matcher.matches(&name, &mut 1)));
        assert_eq!(slices.find(|it| it.1.is_some()), Some((101, Some(true))));
        assert!(matches(matcher, "ab"), "it has dropped the states of that prefix");
    }

    #[test]
    fn invalid_and_oversized_patterns_are_rejected() {
        let deep = "(".repeat(2_000) + &")".repeat(2_000);
        let oversized = [&*deep, "((a{999}){999}){999}", "(.{1000}){140}"];
        let invalid = ["[", "a)(b", "*", "a**", "a*+", r"(a)\1", "(?=a)", "a\\", r"\pé", r"\x{"];
        let classes = [
            "[a--]",
            r"[a-\d]",
            "[[:name:]]",
            "[a[:]",
            r"[\b]",
            r"[\Qa\E]",
            "[ü-é]",
            "[]",
            r"\u0061",
        ];
        for regex in oversized.into_iter().chain(invalid).chain(classes) {
            assert!(compile(regex).is_err(), "{regex}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_compiled_or_rejected_and_is_a_literal_when_quoted(
            regex in r"([\[\]{}()\\^:,|*+?.&~é0-2a-]|\\[QpPxw]|:\]){0,16}"
        ) {
            if let Ok(mut matcher) = compile(&regex) {
                matches(&mut matcher, "a-0.");
            }
            let name: String = regex.matches(|it: char| it.is_ascii()).collect();
            let quoted = &mut compile(&format!(r"\Q{name}\E")).unwrap();
            assert!(matches(quoted, &name) && !matches(quoted, &format!("{name}a")));
        }

        #[test]
        fn the_matcher_agrees_with_the_library_after_any_earlier_names(
            regex in r"(([ab.-]|\[ab\]|\(a\|-b\))[*?]?|\\b|\\B|[|^$]){0,6}",
            names in proptest::collection::vec("[ab-]{0,4}", 30),
        ) {
            let library = PikeVM::new_from_nfa(automaton(&regex).unwrap()).unwrap();
            let mut matcher = compile(&regex).unwrap();
            for name in names {
                let steps = std::iter::repeat_with(|| matcher.matches(&name, &mut 1));
                let found = steps.flatten().next();
                assert_eq!(found, Some(library.is_match(&mut library.create_cache(), &*name)));
            }
        }
    }
}
