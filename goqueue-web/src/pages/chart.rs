//! Charts of the history. The plot is SVG that stretches to any width; its labels are HTML, so they
//! keep their size.

use std::time::Duration;

use goqueue_core::history::{History, Percentiles, Period, Runs};
use maud::{Markup, html};

use super::parts::count;
use crate::report::{human::time, runs::span};

/// The width of a step in the plot, whose height is 100.
const STEP: usize = 10;
/// The possible marks of an axis of times, in milliseconds.
const TIME_MARKS: [u64; 11] = [
    1,
    10,
    100,
    1_000,
    10_000,
    60_000,
    600_000,
    3_600_000,
    21_600_000,
    172_800_000,
    2_592_000_000,
];

/// The label of a series, its class, and how to get its value.
pub(super) type Series<F> = (&'static str, &'static str, F);
pub(super) type Count = fn(&Runs) -> u64;
type Time = fn(Percentiles) -> Duration;

/// Draws counts as stacked bars.
pub(super) fn bars(title: &str, history: &History, series: &[Series<Count>]) -> Markup {
    let sum = |runs: &Runs, series: &[Series<Count>]| {
        series
            .iter()
            .map(|(.., of)| of(runs))
            .fold(0, u64::saturating_add)
    };
    let most = history
        .points
        .iter()
        .map(|point| sum(&point.runs, series))
        .max();
    let top = round_up(most.unwrap_or_default());

    let mut paths = vec![String::new(); series.len()];
    for (at, point) in history.points.iter().enumerate() {
        let mut base = 100.0;
        for (path, (.., of)) in paths.iter_mut().zip(series) {
            if of(&point.runs) > 0 {
                // A single run stays visible beside thousands.
                let height = (100.0 * of(&point.runs) as f64 / top as f64).max(0.8);
                *path += &format!("M{} {base:.1}v-{height:.1}h8v{height:.1}z", at * STEP + 1);
                base -= height;
            }
        }
    }

    let values = |runs: &Runs| {
        series
            .iter()
            .map(|(label, class, of)| (*label, *class, count(of(runs))))
            .collect()
    };
    let unit = match history.period {
        Period::Hour => "per minute",
        Period::Day => "per 30 minutes",
        _ => "per day",
    };

    let plot = html! { @for (path, (_, class, _)) in paths.iter().zip(series) { path.bars.(class) d=(path) {} } };
    figure(
        [title, unit],
        history,
        &[0, top / 2, top].map(short),
        &values,
        &plot,
    )
}

/// Draws the median and the 95th percentile. The axis is about logarithmic, so one outlier does not
/// flatten the rest.
pub(super) fn lines(
    title: &str,
    history: &History,
    times: fn(&Runs) -> Option<Percentiles>,
) -> Markup {
    let series: [Series<Time>; 2] = [
        ("median", "median", |of| of.p50),
        ("95th percentile", "tail", |of| of.p95),
    ];

    let points = || history.points.iter().map(|point| times(&point.runs));
    let marks = time_marks(
        points()
            .flatten()
            .map(|of| of.p50)
            .min()
            .unwrap_or_default(),
        points()
            .flatten()
            .map(|of| of.p95)
            .max()
            .unwrap_or_default(),
    );

    let path = |of: Time| {
        let mut path = String::new();
        let mut command = 'M';
        for (at, point) in points().enumerate() {
            if let Some(point) = point {
                // `h0` draws a dot where a point has no neighbour.
                let y = 100.0 * (1.0 - height(&marks, of(point)));
                path += &format!("{command}{} {y:.1}h0", at * STEP + STEP / 2);
            }
            command = if point.is_some() { 'L' } else { 'M' };
        }

        path
    };

    let values = |runs: &Runs| {
        let value = |of: Time| times(runs).map(of).map_or_else(|| "–".into(), span);
        series
            .map(|(label, class, of)| (label, class, value(of)))
            .to_vec()
    };

    let plot = html! { @for (_, class, of) in series.into_iter().rev() {
        @let path = path(of);
        path.curve.(class) d=(path) {}
        path.curve.dots.(class) d=(path.replace('L', "M")) {}
    } };
    let labels = Vec::from_iter(marks.iter().copied().map(span));
    figure([title, ""], history, &labels, &values, &plot)
}

/// Adds legend, axes and a tooltip for each step. `marks` are evenly spaced, the lowest first.
fn figure(
    [title, unit]: [&str; 2],
    history: &History,
    marks: &[String],
    values: &dyn Fn(&Runs) -> Vec<Series<String>>,
    plot: &Markup,
) -> Markup {
    let points = &history.points;
    let width = history.points.len() * STEP;

    let text = |runs| {
        let values = values(runs)
            .into_iter()
            .map(|(label, _, value)| format!("{label} {value}"));
        Vec::from_iter(values).join(", ")
    };
    let grid = (0..marks.len()).map(|at| format!("M0 {}H{width}", at * 100 / (marks.len() - 1)));

    html! {
        figure.chart {
            figcaption {
                p { b { (title) } " " span.faint { (unit) } }
                p.legend { @for (label, class, value) in values(&history.total) {
                    span { i.(class) {} (label) " " b { (value) } }
                } }
            }
            div.y aria-hidden="true" { @for mark in marks { span { (mark) } } }
            svg viewBox={ "0 0 " (width) " 100" } preserveAspectRatio="none" role="img"
                aria-label={ (title) ": " (text(&history.total)) } {
                path.grid d=(String::from_iter(grid)) {}
                (plot)
                @for (at, point) in points.iter().enumerate().filter(|(_, point)| point.runs.finished() > 0) {
                    rect x=(at * STEP) width=(STEP) height="100" { title { (time(point.at)) "\n" (text(&point.runs)) } }
                }
            }
            div.x aria-hidden="true" { @for point in points.iter().step_by(points.len().div_ceil(6)) {
                @let at = time(point.at);
                @if history.period == Period::Month { span { (at[5..10]) } }
                @else { time datetime=(at) data-format="clock" { (at[11..16]) "Z" } }
            } }
        }
    }
}

/// Returns the end of an axis of counts: a round number whose half is whole.
fn round_up(most: u64) -> u64 {
    let power = 10_u64.pow(most.max(1).ilog10());
    let ends = [1, 2, 3, 4, 6, 8, 10].map(|times| power.saturating_mul(times));
    ends.into_iter()
        .find(|end| *end >= most && end.is_multiple_of(2))
        .unwrap_or(most)
}

/// Abbreviates a number, as in `500`, `1.5k` or `20M`.
fn short(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        1_000..1_000_000 => format!("{}k", number as f64 / 1e3),
        _ => format!("{}M", number as f64 / 1e6),
    }
}

/// Returns at least two marks that enclose these times as far as possible.
fn time_marks(least: Duration, most: Duration) -> Vec<Duration> {
    let marks = TIME_MARKS.map(Duration::from_millis);
    let last = marks
        .partition_point(|mark| *mark < most)
        .clamp(1, marks.len() - 1);
    let first = marks.partition_point(|mark| *mark <= least).clamp(1, last) - 1;
    marks[first..=last].to_vec()
}

/// Returns where a time lies on the axis, from 0 to 1.
fn height(marks: &[Duration], time: Duration) -> f64 {
    let share = |pair: &[Duration]| {
        let within = time.clamp(pair[0], pair[1]).div_duration_f64(pair[0]);
        within.log(pair[1].div_duration_f64(pair[0]))
    };
    marks.windows(2).map(share).sum::<f64>() / (marks.len() - 1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_of_counts_ends_at_a_round_number() {
        let ends = [0, 1, 3, 10, 21, 999, u64::MAX].map(round_up);
        assert_eq!(ends, [2, 2, 4, 10, 30, 1_000, u64::MAX]);
        assert_eq!([500, 1_500, 20_000_000].map(short), ["500", "1.5k", "20M"]);
    }

    #[test]
    fn any_time_lies_on_its_axis() {
        let millis = Duration::from_millis;
        let marks = time_marks(millis(20), millis(900));
        assert_eq!(marks, [10, 100, 1_000].map(millis));
        assert_eq!(height(&marks, millis(100)), 0.5);

        for (time, expected) in [
            (Duration::ZERO, 0.0),
            (millis(10), 1.0),
            (Duration::MAX, 1.0),
        ] {
            assert_eq!(height(&time_marks(time, time), time), expected);
        }
    }
}
