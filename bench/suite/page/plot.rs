//! Plots the curves of a row as SVG. All axes are logarithmic, so linear growth is a straight line.

use loadgen::significant;

use crate::suite::capacity::{P50, RATE, TYPICAL_P99, is_beyond_capacity};
use crate::suite::scaling::{CORES, Line, P99, PEAK, is_doubtful};

pub(super) const SCALING: Plot = Plot {
    x: (CORES, "The node's cores"),
    panels: [
        (PEAK, "Peak throughput, records/s"),
        (P99, "Produce p99 at half of Kafka's peak, ms"),
    ],
    hollow: (is_doubtful, "the client shared the node's cores or was nearly saturated"),
};
pub(super) const CAPACITY: Plot = Plot {
    x: (RATE, "Records/s"),
    panels: [(P50, "End-to-end p50, ms"), (TYPICAL_P99, "A typical second's end-to-end p99, ms")],
    hollow: (is_beyond_capacity, "the rate exceeds the capacity"),
};
/// The colour and the dash pattern of each server.
const STYLES: [(&str, &str); 2] = [("#1f63d6", "none"), ("#c8500a", "7 3")];
const PANEL_WIDTH: usize = 450;
const LEFT: f64 = 85.0;
const RIGHT: f64 = 425.0;
const TOP: f64 = 45.0;
const BOTTOM: f64 = 275.0;
/// The least distance between two labels of the horizontal axis.
const LABEL_WIDTH: f64 = 42.0;

/// Two panels that share a horizontal axis. Each axis is a column and its title.
pub(super) struct Plot {
    x: (&'static str, &'static str),
    panels: [(&'static str, &'static str); 2],
    /// Selects the lines whose points are hollow, and says why.
    hollow: (fn(&Line) -> bool, &'static str),
}

/// A server's name, and the lines of its result.
pub(super) type Series = (&'static str, Vec<Line>);

pub(super) fn render(plot: &Plot, servers: &[Series]) -> String {
    let mut svg = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 900 360'\n \
                   font-family='sans-serif' font-size='12' text-anchor='middle'>\n\
                   <rect width='900' height='360' fill='white'/>\n"
        .to_owned();
    for (index, (column, title)) in plot.panels.into_iter().enumerate() {
        svg += &format!("<g transform='translate({})'>\n", index * PANEL_WIDTH);
        svg += &text(LEFT.midpoint(RIGHT), 25.0, " font-size='14' font-weight='bold'", title);
        svg += &panel(plot, servers, column);
        svg += "</g>\n";
    }
    for (((name, _), style), x) in servers.iter().zip(STYLES).zip([LEFT, LEFT + 120.0]) {
        svg += &polyline(style, [(x, 340.0), (x + 27.0, 340.0)]);
        svg += &text(x + 35.0, 344.0, " text-anchor='start'", name);
    }
    let note = &format!("Hollow: {}.", plot.hollow.1);
    svg + &text(PANEL_WIDTH as f64 + RIGHT, 344.0, " text-anchor='end'", note) + "</svg>\n"
}

fn panel(plot: &Plot, servers: &[Series], column: &str) -> String {
    let point =
        |line: &Line| Some((*line.get(plot.x.0)?, *line.get(column).filter(|it| **it > 0.0)?));
    let all = servers.iter().flat_map(|(_, lines)| lines).filter_map(point);
    let (mut counts, values): (Vec<_>, Vec<_>) = all.unzip();
    counts.sort_by(f64::total_cmp);
    counts.dedup();
    let Some((least, most)) = counts.first().zip(counts.last()) else {
        return text(LEFT.midpoint(RIGHT), TOP.midpoint(BOTTOM), "", "not measured");
    };
    let low = values.iter().map(|it| it.log10().floor()).fold(f64::MAX, f64::min);
    let high = values.iter().map(|it| it.log10().ceil()).fold(low + 1.0, f64::max);
    let x = |it: f64| LEFT + (RIGHT - LEFT) * (it / least).log2() / (most / least).log2().max(1.0);
    let y = |value: f64| BOTTOM - (BOTTOM - TOP) * (value.log10() - low) / (high - low);

    let mut svg = text(LEFT.midpoint(RIGHT), BOTTOM + 36.0, "", plot.x.1);
    let mut labelled = counts.clone();
    labelled.dedup_by(|next, kept| x(*next) - x(*kept) < LABEL_WIDTH);
    for count in labelled {
        svg += &format!("<path stroke='#ddd' d='M{:.1} {TOP}V{BOTTOM}'/>\n", x(count));
        svg += &text(x(count), BOTTOM + 18.0, "", &count.to_string());
    }
    let ticks = (low as i32..).flat_map(|power| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(power)));
    for value in ticks.take(3 * (high - low) as usize + 1) {
        svg += &format!("<path stroke='#ddd' d='M{LEFT} {:.1}H{RIGHT}'/>\n", y(value));
        svg += &text(LEFT - 9.0, y(value) + 4.0, " text-anchor='end'", &significant(value));
    }
    let position = |line: &Line| point(line).map(|(count, value)| (x(count), y(value)));
    for ((_, lines), style @ (colour, _)) in servers.iter().zip(STYLES) {
        svg += &polyline(style, lines.iter().filter_map(position));
        for (line, (x, y)) in lines.iter().filter_map(|it| Some((it, position(it)?))) {
            let fill = if (plot.hollow.0)(line) { "white" } else { colour };
            svg += &format!(
                "<circle cx='{x:.1}' cy='{y:.1}' fill='{fill}' stroke='{colour}' r='4'/>\n"
            );
        }
    }
    svg
}

fn polyline((colour, dashes): (&str, &str), at: impl IntoIterator<Item = (f64, f64)>) -> String {
    let points = Vec::from_iter(at.into_iter().map(|(x, y)| format!("{x:.1},{y:.1}"))).join(" ");
    format!(
        "<polyline fill='none' stroke='{colour}' stroke-width='2' stroke-dasharray='{dashes}'\n \
         points='{points}'/>\n"
    )
}

fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    format!("<text x='{x:.1}' y='{y:.1}'{attributes}>{content}</text>\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::scaling::{CLIENT_BUSY, CLIENT_CORES};

    fn line(cells: [f64; 4]) -> Line {
        [CORES, PEAK, CLIENT_BUSY, CLIENT_CORES].map(str::to_owned).into_iter().zip(cells).collect()
    }

    #[test]
    fn both_axes_are_logarithmic_and_a_point_that_the_client_may_limit_is_hollow() {
        let lines = [[1.0, 10.0, 50.0, 1.0], [2.0, 100.0, 90.0, 1.0], [4.0, 1e3, 50.0, 0.0]];
        let svg = render(&SCALING, &[("Corelane", lines.map(line).into()), ("Kafka", Vec::new())]);
        for expected in [
            "cx='85.0' cy='275.0' fill='#1f63d6'",
            "cx='255.0' cy='160.0' fill='white'",
            "cx='425.0' cy='45.0' fill='white'",
            "not measured",
        ] {
            assert_eq!(svg.matches(expected).count(), 1, "{expected} in {svg}");
        }
    }

    #[test]
    fn the_axis_starts_at_the_lowest_rate_and_omits_labels_that_would_overlap() {
        let line = |rate| Line::from([(RATE.to_owned(), rate), (P50.to_owned(), 1.0)]);
        let svg = render(&CAPACITY, &[("Corelane", [250.0, 300.0, 8e3].map(line).into())]);
        let labels = [">250<", ">300<", ">8000<", "cx='85.0'"].map(|it| svg.contains(it));
        assert_eq!(labels, [true, false, true, true], "{svg}");
    }

    #[test]
    fn a_single_point_has_a_position() {
        let svg = render(&SCALING, &[("Corelane", vec![line([1.0, 10.0, 50.0, 0.0])])]);
        assert!(svg.contains("cx='85.0' cy='275.0'"), "{svg}");
    }
}
