//! Aligns cells in columns, and fits them to a terminal. No text is ever left out of a cell.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// In a pipe, a longer cell does not widen its column.
const COLUMN_WIDTH_MAX: usize = 100;
const GAP: usize = 2;
/// A cell is not wrapped to less than this.
const WRAPPED_WIDTH_MIN: usize = 24;

/// Removes optional columns until the table fits, and returns their headings. Those without any
/// value go first, and the others from the right. The first line has the headings.
pub(super) fn hide_columns(
    lines: &mut [Vec<String>],
    is_optional: &[bool],
    width: usize,
) -> Vec<String> {
    // Names are worth more than optional columns, but a sentence can be wrapped.
    let widths = widths(lines, |it| {
        Some(if it.contains(' ') { width_of(it).min(2 * WRAPPED_WIDTH_MIN) } else { width_of(it) })
    });
    let is_empty = |index: &usize| lines.iter().skip(1).all(|it| matches!(&*it[*index], "-" | "0"));
    let (empty, others): (Vec<_>, Vec<_>) =
        (0..widths.len()).rev().filter(|index| is_optional[*index]).partition(is_empty);
    let mut used = total(&widths);
    let mut is_hidden = vec![false; widths.len()];
    for index in empty.into_iter().chain(others) {
        if used > width {
            (used, is_hidden[index]) = (used.saturating_sub(widths[index] + GAP), true);
        }
    }
    let mut removed = lines.iter_mut().map(|line| {
        let mut is_hidden = is_hidden.iter();
        Vec::from_iter(line.extract_if(.., |_| is_hidden.next() == Some(&true)))
    });
    let headings = removed.next().unwrap_or_default();
    removed.for_each(drop);
    headings
}

/// With a width, the cells of the widest columns continue on further lines.
pub(super) fn align(lines: &[Vec<String>], width: Option<usize>) -> String {
    let fits = |it: &usize| width.is_some() || *it <= COLUMN_WIDTH_MAX;
    let mut widths = widths(lines, |it| Some(width_of(it)).filter(fits));
    let Some(width) = width else { return lines.iter().map(|it| padded(it, &widths)).collect() };
    widths.iter_mut().for_each(|it| *it = width.max(WRAPPED_WIDTH_MIN).min(*it));
    while total(&widths) > width
        && let Some(widest) = widths.iter_mut().max().filter(|it| **it > WRAPPED_WIDTH_MIN)
    {
        *widest -= 1;
    }
    let mut text = String::new();
    for line in lines {
        let mut rests = Vec::from_iter(line.iter().map(String::as_str));
        while let Some(last) = rests.iter().rposition(|it| !it.is_empty()) {
            let parts =
                rests[..=last].iter_mut().zip(&widths).map(|(it, width)| take_line(it, *width));
            text.push_str(&padded(&Vec::from_iter(parts), &widths));
        }
    }
    text
}

fn padded(cells: &[impl AsRef<str>], widths: &[usize]) -> String {
    let (mut line, mut padding) = (String::new(), 0);
    for (width, cell) in widths.iter().zip(cells.iter().map(AsRef::as_ref)) {
        line.extend(std::iter::repeat_n(' ', padding));
        line.push_str(cell);
        padding = width.saturating_sub(width_of(cell)) + GAP;
    }
    line + "\n"
}

/// Splits off as much as fits, and ends that at a space if it has one.
fn take_line<'a>(rest: &mut &'a str, width: usize) -> &'a str {
    let mut used = 0;
    let excess = rest.char_indices().find(|(_, it)| {
        used += it.width().unwrap_or(0);
        used > width
    });
    let Some((end, next)) = excess.filter(|it| it.0 > 0) else { return std::mem::take(rest) };
    let space = rest[..end + next.len_utf8()].rfind(' ').filter(|it| *it > 0);
    let (line, after) = rest.split_at(space.unwrap_or(end));
    *rest = after.strip_prefix(' ').unwrap_or(after);
    line
}

fn widths(lines: &[Vec<String>], of: impl Fn(&str) -> Option<usize>) -> Vec<usize> {
    let widest = |index: usize| lines.iter().filter_map(|it| of(&it[index])).max().unwrap_or(0);
    (0..lines.first().map_or(0, Vec::len)).map(widest).collect()
}

fn total(widths: &[usize]) -> usize {
    widths.iter().map(|it| it + GAP).sum::<usize>().saturating_sub(GAP)
}

fn width_of(cell: &str) -> usize {
    if cell.is_ascii() { cell.len() } else { cell.width() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(rows: &[&str]) -> Vec<Vec<String>> {
        rows.iter().map(|row| row.split('|').map(str::to_owned).collect()).collect()
    }

    #[test]
    fn empty_optional_columns_are_hidden_first_and_required_ones_never() {
        for (width, hidden, text) in [
            (25, "", "NAME    A  B     C  STATE\norders  0  1234  5  up\n"),
            (24, "A", "NAME    B     C  STATE\norders  1234  5  up\n"),
            (21, "A,C", "NAME    B     STATE\norders  1234  up\n"),
            (1, "A,B,C", "NAME    STATE\norders  up\n"),
        ] {
            let mut lines = lines(&["NAME|A|B|C|STATE", "orders|0|1234|5|up"]);
            let headings = hide_columns(&mut lines, &[false, true, true, true, false], width);
            assert_eq!((&*headings.join(","), &*align(&lines, Some(width))), (hidden, text));
        }
    }

    #[test]
    fn a_sentence_continues_below_its_start() {
        let lines = lines(&["KIND|TEXT", "lag|The group has no members to read 1234 records."]);
        let wrapped = "KIND  TEXT\nlag   The group has no members to\n      read 1234 records.\n";
        assert_eq!(align(&lines, Some(36)), wrapped);
        assert_eq!(align(&lines, None).lines().count(), 2);
    }

    #[test]
    fn a_long_name_continues_in_its_column() {
        let lines = lines(&["CLIENT|LAG", &format!("{}|7", "日".repeat(20))]);
        let rows =
            [format!("CLIENT{}LAG", " ".repeat(21)), "日".repeat(12) + "   7", "日".repeat(8)];
        assert_eq!(Vec::from_iter(align(&lines, Some(30)).lines()), rows);
    }
}
