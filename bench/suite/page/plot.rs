//! Plots the row `scaling` as SVG. All axes are logarithmic, so linear growth is a straight line.

use loadgen::significant;

use crate::suite::scaling::{CORES, Line, P99, PEAK, is_doubtful};

const PANELS: [(&str, &str); 2] =
    [(PEAK, "Peak throughput, records/s"), (P99, "Produce p99 at half of Kafka's peak, ms")];
/// The colour and the dash pattern of each server.
const STYLES: [(&str, &str); 2] = [("#1f63d6", "none"), ("#c8500a", "7 3")];
const PANEL_WIDTH: usize = 450;
const LEFT: f64 = 85.0;
const RIGHT: f64 = 425.0;
const TOP: f64 = 45.0;
const BOTTOM: f64 = 275.0;

/// A server's name, and the lines of its result.
pub(super) type Series = (&'static str, Vec<Line>);

pub(super) fn render(servers: &[Series]) -> String {
    let mut svg = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 900 360'\n \
                   font-family='sans-serif' font-size='12' text-anchor='middle'>\n\
                   <rect width='900' height='360' fill='white'/>\n"
        .to_owned();
    for (index, (column, title)) in PANELS.into_iter().enumerate() {
        svg += &format!("<g transform='translate({})'>\n", index * PANEL_WIDTH);
        svg += &text(LEFT.midpoint(RIGHT), 25.0, " font-size='14' font-weight='bold'", title);
        svg += &panel(servers, column);
        svg += "</g>\n";
    }
    for (((name, _), style), x) in servers.iter().zip(STYLES).zip([LEFT, LEFT + 120.0]) {
        svg += &polyline(style, [(x, 340.0), (x + 27.0, 340.0)]);
        svg += &text(x + 35.0, 344.0, " text-anchor='start'", name);
    }
    let note = "Hollow: the client shared the node's cores or was nearly saturated.";
    svg + &text(PANEL_WIDTH as f64 + RIGHT, 344.0, " text-anchor='end'", note) + "</svg>\n"
}

fn panel(servers: &[Series], column: &str) -> String {
    let point = |line: &Line| Some((*line.get(CORES)?, *line.get(column).filter(|it| **it > 0.0)?));
    let all = servers.iter().flat_map(|(_, lines)| lines).filter_map(point);
    let (mut counts, values): (Vec<_>, Vec<_>) = all.unzip();
    counts.sort_by(f64::total_cmp);
    counts.dedup();
    let Some(most) = counts.last() else {
        return text(LEFT.midpoint(RIGHT), TOP.midpoint(BOTTOM), "", "not measured");
    };
    let low = values.iter().map(|it| it.log10().floor()).fold(f64::MAX, f64::min);
    let high = values.iter().map(|it| it.log10().ceil()).fold(low + 1.0, f64::max);
    let x = |cores: f64| LEFT + (RIGHT - LEFT) * cores.log2() / most.log2().max(1.0);
    let y = |value: f64| BOTTOM - (BOTTOM - TOP) * (value.log10() - low) / (high - low);

    let mut svg = text(LEFT.midpoint(RIGHT), BOTTOM + 36.0, "", "The node's cores");
    for &cores in &counts {
        svg += &format!("<path stroke='#ddd' d='M{:.1} {TOP}V{BOTTOM}'/>\n", x(cores));
        svg += &text(x(cores), BOTTOM + 18.0, "", &cores.to_string());
    }
    let ticks = (low as i32..).flat_map(|power| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(power)));
    for value in ticks.take(3 * (high - low) as usize + 1) {
        svg += &format!("<path stroke='#ddd' d='M{LEFT} {:.1}H{RIGHT}'/>\n", y(value));
        svg += &text(LEFT - 9.0, y(value) + 4.0, " text-anchor='end'", &significant(value));
    }
    let position = |line: &Line| point(line).map(|(cores, value)| (x(cores), y(value)));
    for ((_, lines), style @ (colour, _)) in servers.iter().zip(STYLES) {
        svg += &polyline(style, lines.iter().filter_map(position));
        for (line, (x, y)) in lines.iter().filter_map(|it| Some((it, position(it)?))) {
            let fill = if is_doubtful(line) { "white" } else { colour };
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
        let svg = render(&[("Corelane", lines.map(line).into()), ("Kafka", Vec::new())]);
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
    fn a_single_point_has_a_position() {
        let svg = render(&[("Corelane", vec![line([1.0, 10.0, 50.0, 0.0])])]);
        assert!(svg.contains("cx='85.0' cy='275.0'"), "{svg}");
    }
}
