//! Draws a plot as SVG.

use std::path::Path;

use plotters::prelude::*;

use crate::{report::number, sample::Failure, series::Plot};

const SIZE: (u32, u32) = (720, 400);

pub(super) fn draw(plot: &Plot, file: &Path) -> Result<(), Failure> {
    let area = SVGBackend::new(file, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let points = || plot.series.iter().flat_map(|series| &series.points);
    let first = points().map(|(x, _)| *x as f64).fold(f64::MAX, f64::min);
    let last = points().map(|(x, _)| *x as f64).fold(2.0, f64::max);
    let most = points().map(|(_, y)| *y).fold(1.0, f64::max) * 1.1;
    let mut chart = ChartBuilder::on(&area)
        .caption(&plot.title, ("sans-serif", 20))
        .margin(12)
        .x_label_area_size(44)
        .y_label_area_size(80)
        .build_cartesian_2d((first..last).log_scale(), 0.0..most)?;
    chart
        .configure_mesh()
        .x_desc(&plot.x)
        .y_desc("jobs a second")
        .x_label_formatter(&|x| number(*x).replace(".000", ""))
        .y_label_formatter(&|y| number(*y).replace(".000", ""))
        .draw()?;
    for (place, series) in plot.series.iter().enumerate() {
        let colour = Palette99::pick(place).to_rgba();
        let points = series.points.iter().map(|(x, y)| (*x as f64, *y));
        chart
            .draw_series(LineSeries::new(points.clone(), &colour))?
            .label(&series.name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour));
        chart.draw_series(points.map(|point| Circle::new(point, 3, colour.filled())))?;
    }
    chart.configure_series_labels().border_style(BLACK).draw()?;
    area.present()?;
    Ok(())
}
