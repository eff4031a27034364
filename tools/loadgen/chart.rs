//! Latency charts as inline SVG. The report's style sheet colours them; they contain no user text.

use std::fmt::Write;

use crate::results::significant;
use crate::spread::Spread;

const LEFT: f64 = 52.0;
const RIGHT: f64 = 488.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 232.0;
/// Longer lines get no markers.
const MARKERS_MAX: usize = 30;
/// The style sheet has this many colours and dash patterns.
const STYLES: usize = 8;
/// The labels of consecutive bands take turns in this many rows.
const LABEL_ROWS: usize = 3;

/// The horizontal axis. The vertical one is milliseconds on a logarithmic scale.
#[derive(Clone, Copy)]
pub(crate) enum Axis {
    /// 1 is the 90th percentile, 2 the 99th.
    Nines,
    /// From zero, with this title.
    Linear(&'static str),
}

pub(crate) struct Point {
    pub(crate) x: f64,
    /// The line follows the median, and a band covers the range.
    pub(crate) ms: Spread,
    /// It gets a hollow marker.
    pub(crate) is_overloaded: bool,
}

/// A shaded part of the horizontal axis. It is labelled with its position in the list, from 1.
pub(crate) struct Band {
    pub(crate) series: usize,
    pub(crate) range: [f64; 2],
}

/// A figure with one line per series, or nothing if there are no points.
pub(crate) fn chart(title: &str, axis: Axis, lines: &[Vec<Point>], bands: &[Band]) -> String {
    let points = || lines.iter().flatten();
    let decades = |ms: f64| ms.clamp(1e-3, 1e7).log10();
    let Some(low) = points().map(|it| decades(it.range().0).floor()).reduce(f64::min) else {
        return String::new();
    };
    let high = points().map(|it| decades(it.range().1).ceil()).fold(low + 1.0, f64::max);
    let (x_title, ticks) = ticks(axis, points().map(|it| it.x).fold(1.0, f64::max).min(1e12));
    let x_max = ticks.last().map_or(1.0, |(value, _)| *value);
    let x = |value: f64| LEFT + (RIGHT - LEFT) * value / x_max;
    let y = |ms: f64| BOTTOM - (BOTTOM - TOP) * (decades(ms) - low) / (high - low);

    let mut svg = format!("<text x='270' y='272'>{x_title}</text>");
    for (value, label) in &ticks {
        let x = x(*value);
        let _ = write!(svg, "<path class='grid' d='M{x:.1} {TOP}V{BOTTOM}'/>");
        let _ = write!(svg, "<text x='{x:.1}' y='250'>{label}</text>");
    }
    let multiples: &[f64] = if high - low > 3.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
    for decade in low as i32..=high as i32 {
        for multiple in multiples.iter().filter(|it| decade < high as i32 || **it < 2.0) {
            let ms = multiple * 10_f64.powi(decade);
            let (y, digits) = (y(ms), (-decade).max(0) as usize);
            let _ = write!(svg, "<path class='grid' d='M{LEFT} {y:.1}H{RIGHT}'/>");
            let _ = write!(svg, "<text class='y' x='45' y='{y:.1}'>{ms:.digits$}</text>");
        }
    }
    for (index, Band { series, range }) in bands.iter().enumerate() {
        svg += &band(index, *series, range.map(|value| x(value.clamp(0.0, x_max))));
    }
    for (series, line) in lines.iter().enumerate() {
        let position = |point: &Point, ms| format!("{:.1},{:.1} ", x(point.x), y(ms));
        let _ = write!(svg, "<g class='{}'>", style(series));
        if line.iter().any(|it| it.ms.range().is_some()) {
            let upper = line.iter().map(|it| position(it, it.range().1));
            let lower = line.iter().rev().map(|it| position(it, it.range().0));
            let _ = write!(svg, "<polygon points='{}'/>", String::from_iter(upper.chain(lower)));
        }
        let path: String = line.iter().map(|it| position(it, it.ms.median())).collect();
        let _ = write!(svg, "<polyline points='{path}'/>");
        for point in line.iter().filter(|_| line.len() <= MARKERS_MAX) {
            let class = if point.is_overloaded { " class='overloaded'" } else { "" };
            let ms = point.ms.median();
            let _ = write!(svg, "<circle{class} cx='{:.1}' cy='{:.1}' r='3'>", x(point.x), y(ms));
            let _ = write!(svg, "<title>{} ms</title></circle>", significant(ms));
        }
        svg += "</g>";
    }
    format!(
        "<figure><figcaption>{title}, ms</figcaption>\
         <svg viewBox='0 0 520 280' role='img' aria-label='{title}'>{svg}</svg></figure>\n"
    )
}

fn band(index: usize, series: usize, [left, right]: [f64; 2]) -> String {
    let (width, height) = ((right - left).max(2.0), BOTTOM - TOP);
    let (middle, y) = (left + width / 2.0, TOP + 13.0 * (1 + index % LABEL_ROWS) as f64);
    format!(
        "<g class='spike {}'><rect x='{left:.1}' y='{TOP}' width='{width:.1}' height='{height}'/>\
         <text x='{middle:.1}' y='{y}'>{}</text></g>",
        style(series),
        index + 1
    )
}

/// The class that gives a series its colour and dash pattern.
pub(crate) fn style(series: usize) -> String {
    format!("run{}", series % STYLES)
}

impl Point {
    fn range(&self) -> (f64, f64) {
        self.ms.range().unwrap_or((self.ms.median(), self.ms.median()))
    }
}

pub(crate) fn percent(nines: f64) -> f64 {
    100.0 * (1.0 - 10_f64.powf(-nines))
}

fn ticks(axis: Axis, max: f64) -> (&'static str, Vec<(f64, String)>) {
    let values = |step: f64| (0..=(max / step).ceil() as u32).map(move |n| f64::from(n) * step);
    match axis {
        Axis::Nines => {
            let label = |nines: f64| format!("{:.*}%", (nines - 2.0) as usize, percent(nines));
            ("percentile", values(1.0).map(|nines| (nines, label(nines))).collect())
        }
        Axis::Linear(title) => {
            let unit = 10_f64.powf((max / 6.0).log10().floor()).max(1.0);
            let multiple = [1.0, 2.0, 5.0].into_iter().find(|it| it * unit * 6.0 >= max);
            let label =
                |value: f64| if value < 100.0 { value.to_string() } else { significant(value) };
            (title, values(multiple.unwrap_or(10.0) * unit).map(|it| (it, label(it))).collect())
        }
    }
}
