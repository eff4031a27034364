//! Compiles the pattern of ListTransactions in bounded time and memory.

use std::convert::Infallible;

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag, Flags, Visitor};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Hir, Look};

/// Parsing precedes the check of the compiled size.
const PATTERN_BYTES_MAX: usize = 32 << 10;
/// Bounds the time to compile a pattern and to match it.
const COMPILED_BYTES_MAX: usize = 512 << 10;
/// A pattern that exceeds this or one of the next two limits is compiled for ASCII.
const UNICODE_COMPILED_BYTES_MAX: usize = 128 << 10;
/// A Unicode class can take kilobytes before it is compiled.
const UNICODE_CLASSES_MAX: usize = 256;
/// Folding the case of a wide one can take milliseconds.
const FOLDED_CLASSES_MAX: usize = 4;
/// A range with more characters makes its class wide.
const NARROW_RANGE_MAX: usize = 128;

/// Compiles a pattern that must match a whole id, unless it is invalid or too large.
pub(crate) fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return None;
    }
    let syntax = Parser::new().parse(pattern).ok()?;
    let build = |is_unicode, bytes_max| {
        let mut translator = TranslatorBuilder::new().unicode(is_unicode).utf8(false).build();
        let inner = translator.translate(pattern, &syntax).ok()?;
        let whole = Hir::concat(vec![Hir::look(Look::Start), inner, Hir::look(Look::End)]);
        let config = Regex::config()
            .utf8_empty(false)
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(bytes_max));
        Regex::builder().configure(config).build_from_hir(&whole).ok()
    };
    let Ok(cost) = ast::visit(&syntax, UnicodeCost::default());
    let unicode = match cost.is_cheap() {
        true => build(true, UNICODE_COMPILED_BYTES_MAX),
        // The flag would override the choice of ASCII.
        false if cost.has_unicode_flag => return None,
        false => None,
    };
    unicode.or_else(|| build(false, COMPILED_BYTES_MAX))
}

/// Finds out whether the classes of a pattern are cheap to build for Unicode.
#[derive(Default)]
struct UnicodeCost {
    classes: usize,
    /// Whether brackets or a property can hold thousands of characters, each of which is folded.
    has_wide_class: bool,
    ignores_case: bool,
    has_unicode_flag: bool,
}

impl UnicodeCost {
    fn is_cheap(&self) -> bool {
        let folds = self.ignores_case && self.has_wide_class;
        self.classes <= if folds { FOLDED_CLASSES_MAX } else { UNICODE_CLASSES_MAX }
    }

    fn visit_flags(&mut self, flags: &Flags) {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
        self.has_unicode_flag |= flags.flag_state(Flag::Unicode) == Some(true);
    }
}

impl Visitor for UnicodeCost {
    type Output = Self;
    type Err = Infallible;

    fn finish(self) -> Result<Self, Infallible> {
        Ok(self)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        self.has_wide_class |= matches!(node, Ast::ClassUnicode(_));
        match node {
            Ast::Flags(set) => self.visit_flags(&set.flags),
            Ast::Group(group) if let Some(flags) = group.flags() => self.visit_flags(flags),
            Ast::ClassBracketed(_) | Ast::ClassPerl(_) | Ast::ClassUnicode(_) => self.classes += 1,
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        use ClassSetItem::{Ascii, Bracketed, Perl, Range, Unicode};
        let is_class = matches!(item, Bracketed(_) | Perl(_) | Unicode(_));
        self.classes += usize::from(is_class);
        self.has_wide_class |= match item {
            Range(range) => (range.start.c..range.end.c).nth(NARROW_RANGE_MAX).is_some(),
            Ascii(class) => class.negated,
            _ => is_class,
        };
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        self.classes += 2;
        Ok(())
    }
}
