//! Aligns cells in columns, and fits them to a terminal. No cell is ever cut.

use unicode_width::UnicodeWidthStr;

/// A longer cell does not widen its column.
const COLUMN_WIDTH_MAX: usize = 100;
const GAP: usize = 2;
/// A sentence is not wrapped to less than this.
const SENTENCE_WIDTH_MIN: usize = 30;

/// Removes optional columns until the table fits, and returns their headings. Those without any
/// value go first, and the others from the right. The first line has the headings.
pub(super) fn hide_columns(
    lines: &mut [Vec<String>],
    is_optional: &[bool],
    width: usize,
) -> Vec<String> {
    let mut widths = widths(lines);
    if let Some((last, own)) = widths.last_mut().zip(last_width(lines)) {
        *last = own;
    }
    let is_empty = |index: &usize| lines.iter().skip(1).all(|it| matches!(&*it[*index], "-" | "0"));
    let (empty, others): (Vec<_>, Vec<_>) =
        (0..widths.len()).rev().filter(|index| is_optional[*index]).partition(is_empty);
    let mut total = widths.iter().map(|it| it + GAP).sum::<usize>().saturating_sub(GAP);
    let mut is_hidden = vec![false; widths.len()];
    for index in empty.into_iter().chain(others) {
        if total > width {
            (total, is_hidden[index]) = (total.saturating_sub(widths[index] + GAP), true);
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

/// With a width, a sentence in the last column continues below its start.
pub(super) fn align(lines: &[Vec<String>], width: Option<usize>) -> String {
    let (widths, mut text) = (widths(lines), String::new());
    for line in lines {
        let Some((last, cells)) = line.split_last() else { continue };
        let mut indent = 0;
        for (width, cell) in widths.iter().zip(cells) {
            let padding = width.saturating_sub(width_of(cell)) + GAP;
            text.push_str(cell);
            text.extend(std::iter::repeat_n(' ', padding));
            indent += width_of(cell) + padding;
        }
        let room = width.map(|it| it.saturating_sub(indent)).filter(|it| *it >= SENTENCE_WIDTH_MIN);
        let mut used = 0;
        for word in last.split_inclusive(' ') {
            if used > 0 && room.is_some_and(|room| used + width_of(word.trim_end()) > room) {
                text.truncate(text.trim_end_matches(' ').len());
                text.push('\n');
                text.extend(std::iter::repeat_n(' ', indent));
                used = 0;
            }
            text.push_str(word);
            used += width_of(word);
        }
        text.push('\n');
    }
    text
}

fn widths(lines: &[Vec<String>]) -> Vec<usize> {
    let widest = |index: usize| {
        let all = lines.iter().map(|line| width_of(&line[index]));
        all.filter(|it| *it <= COLUMN_WIDTH_MAX).max().unwrap_or(0)
    };
    (0..lines.first().map_or(0, Vec::len)).map(widest).collect()
}

/// The width of the last column, whose sentences can be wrapped.
fn last_width(lines: &[Vec<String>]) -> Option<usize> {
    let own = |cell: &String| match cell.contains(' ') {
        true => width_of(cell).min(SENTENCE_WIDTH_MIN),
        false => width_of(cell),
    };
    lines.iter().filter_map(|line| line.last()).map(own).max()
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
}
