//! Compiles the pattern of ListTransactions in bounded time and memory.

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
/// Folding its case can take milliseconds.
const FOLDED_CLASSES_MAX: usize = 4;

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
    let is_cheap = ast::visit(&syntax, UnicodeCost::default()).ok()?;
    let unicode = if is_cheap { build(true, UNICODE_COMPILED_BYTES_MAX) } else { None };
    unicode.or_else(|| build(false, COMPILED_BYTES_MAX))
}

/// Finds out whether the classes of a pattern are cheap to build for Unicode.
#[derive(Default)]
struct UnicodeCost {
    classes: usize,
    ignores_case: bool,
}

impl UnicodeCost {
    /// The flag `u` is an error, because it would override the choice of ASCII.
    fn visit_flags(&mut self, flags: &Flags) -> Result<(), ()> {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
        if flags.flag_state(Flag::Unicode) == Some(true) { Err(()) } else { Ok(()) }
    }
}

impl Visitor for UnicodeCost {
    type Output = bool;
    type Err = ();

    fn finish(self) -> Result<bool, ()> {
        Ok(self.classes <= if self.ignores_case { FOLDED_CLASSES_MAX } else { UNICODE_CLASSES_MAX })
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), ()> {
        match node {
            Ast::Flags(set) => self.visit_flags(&set.flags)?,
            Ast::Group(group) if let Some(flags) = group.flags() => self.visit_flags(flags)?,
            Ast::ClassBracketed(_) | Ast::ClassPerl(_) | Ast::ClassUnicode(_) => self.classes += 1,
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), ()> {
        use ClassSetItem::{Bracketed, Perl, Unicode};
        self.classes += usize::from(matches!(item, Bracketed(_) | Perl(_) | Unicode(_)));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), ()> {
        self.classes += 2;
        Ok(())
    }
}
