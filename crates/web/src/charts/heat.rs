//! Renders heat maps as indexed PNG images with one pixel per cell. The browser scales them up.

use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Markup, Render, html};
use png::{ColorType, Compression, Encoder};
use serde_json::json;

use super::{percent, time_axis, times};
use crate::address::Address;
use crate::history::Grid;
use crate::metrics::{Aggregation, Metric};
use crate::units::Unit;
use crate::widget::Group;

/// The color scale from low to high (viridis, CC0). Brightness increases steadily, so it also works for
/// color-blind users.
const SCALE: [[u8; 3]; 5] = [[68, 1, 84], [59, 82, 139], [33, 145, 140], [94, 201, 98], [253, 231, 37]];
const LEVELS: u8 = 128;
/// In a heat map with up to this many rows or columns, each one has a label.
const MAX_LABELS: usize = 48;
/// Height of a row that has a label.
const ROW_HEIGHT_PIXELS: usize = 18;
/// Maximum number of outlier rows that each comparison repeats above the heat map.
const MAX_OUTLIERS: usize = 4;

/// An RGB color and the label of the value that it represents.
pub type Level = ([u8; 3], String);
/// A row's name and one level index per column. The index after the last level is transparent.
pub type Row<'a> = (&'a str, Vec<u8>);

#[derive(Debug, Clone, Copy)]
pub enum Columns<'a> {
    Times(&'a Grid),
    Names(&'a [&'a str]),
}

#[derive(Debug, Clone, Copy)]
pub struct Map<'a> {
    pub rows: &'a [Row<'a>],
    pub columns: Columns<'a>,
    pub levels: &'a [Level],
    /// The URL that a row links to, and the URL parameter that receives the row's name.
    pub link: (&'a Address, &'a str),
}

impl Render for Map<'_> {
    fn render(&self) -> Markup {
        let is_named = self.rows.len() <= MAX_LABELS;
        let height =
            self.rows.len() * if is_named { ROW_HEIGHT_PIXELS } else { (600 / self.rows.len()).max(1) };
        let (grid, columns) = match self.columns {
            Columns::Times(grid) => (Some(grid), &[][..]),
            Columns::Names(names) => (None, names),
        };
        let rows: Vec<_> = self.rows.iter().map(|(name, _)| name).collect();
        let (page, parameter) = self.link;
        let data = json!({"rows": rows, "columns": columns, "levels": self.levels, "page": page.to_string(), "parameter": parameter});
        // If there is no space for all row labels, label only every n-th row.
        let every =
            (ROW_HEIGHT_PIXELS * if is_named { 1 } else { 3 } * rows.len()).div_ceil(height.max(1)).max(1);
        html! {
            div.heat {
                svg.names height=(height) {
                    @for (number, name) in rows.iter().enumerate().step_by(every) {
                        a href=(page.with(parameter, name)) {
                            text y=(number * height / rows.len() + 13) { (name) " " }
                        }
                    }
                }
                svg width="100%" height=(height) aria-hidden="true" data-map=(data) data-times=[grid.map(times)] {
                    image width="100%" height="100%" preserveAspectRatio="none" href=[image(self.rows, self.levels)] {}
                }
                @if let Some(grid) = grid { (time_axis(grid)) } @else if columns.len() <= MAX_LABELS {
                    svg.axis.upright.few[columns.len() <= 10] width="100%" height="64" {
                        @for (number, name) in columns.iter().enumerate() {
                            text x=(percent((number as f32 + 0.5) / columns.len() as f32)) y="5" { (name) " " }
                        }
                    }
                }
            }
        }
    }
}

/// Encodes the cells as a PNG in a `data:` URL. Returns `None` if there are no cells.
fn image(rows: &[Row<'_>], levels: &[Level]) -> Option<String> {
    let mut bytes = Vec::new();
    let mut encoder = Encoder::new(&mut bytes, rows.first()?.1.len() as u32, rows.len() as u32);
    encoder.set_color(ColorType::Indexed);
    encoder.set_compression(Compression::Fastest);
    encoder.set_palette(levels.iter().flat_map(|(color, _)| *color).chain([0; 3]).collect::<Vec<_>>());
    encoder.set_trns(levels.iter().map(|_| 255).chain([0]).collect::<Vec<_>>());
    let pixels: Vec<u8> = rows.iter().flat_map(|(_, cells)| cells).copied().collect();
    encoder.write_header().ok()?.write_image_data(&pixels).ok()?;
    Some(format!("data:image/png;base64,{}", BASE64_STANDARD.encode(bytes)))
}

/// Maps values to levels by their square root, so that 1 % of the maximum is still visible.
struct Scale {
    max: f32,
    unit: Unit,
}

impl Scale {
    fn of(rows: &[Vec<f32>], unit: Unit) -> Self {
        Self { max: rows.iter().flatten().copied().fold(0.0, f32::max), unit }
    }

    fn rows<'a>(&self, groups: &'a [Group], values: &[Vec<f32>]) -> Vec<Row<'a>> {
        let cell = |value: &f32| {
            if value.is_nan() {
                LEVELS
            } else {
                ((value / self.max).sqrt() * f32::from(LEVELS - 1) + 0.5) as u8
            }
        };
        groups
            .iter()
            .zip(values)
            .map(|(group, values)| (&*group.name, values.iter().map(cell).collect()))
            .collect()
    }

    fn levels(&self) -> Vec<Level> {
        let level = |number: u8| {
            let part = f32::from(number) / f32::from(LEVELS - 1);
            let at = part * (SCALE.len() - 1) as f32;
            let below = SCALE[at as usize];
            let above = SCALE[at.ceil() as usize];
            let mix = |channel: usize| {
                (f32::from(below[channel]) * (1.0 - at.fract()) + f32::from(above[channel]) * at.fract())
                    as u8
            };
            ([0, 1, 2].map(mix), format!("≈ {}", self.unit.show(self.max * part * part)))
        };
        (0..LEVELS).map(level).collect()
    }

    fn legend(&self, levels: &[Level]) -> Markup {
        html! {
            p.note {
                "0 " img.scale alt="to" src=[image(&[("", (0..LEVELS).collect())], levels)];
                " " (self.unit.show(self.max))
            }
        }
    }
}

/// Renders a heat map with one row per group and one column per time step. With thousands of rows a single
/// row is hardly visible, so outliers are repeated at the top.
pub fn over_time(groups: &[Group], unit: Unit, grid: &Grid, page: &Address) -> Markup {
    let values: Vec<_> = groups.iter().map(Group::total).collect();
    let scale = Scale::of(&values, unit);
    let rows = scale.rows(groups, &values);
    let levels = scale.levels();
    let map = Map { rows: &rows, columns: Columns::Times(grid), levels: &levels, link: (page, "name") };
    let mut enlarged = Vec::new();
    let mut notes = Vec::new();
    // Also compare the last twelfth of the range, because a recent change disappears in the overall average.
    for (first, when) in [(0, ""), (grid.points - grid.points.div_ceil(12), " in the most recent data")] {
        let mean = |values: &Vec<f32>| Aggregation::Mean.of(values[first..].iter().copied());
        let means: Vec<_> = groups.iter().map(|group| &*group.name).zip(values.iter().map(mean)).collect();
        for (row, median) in outliers(&means) {
            if !enlarged.contains(&rows[row]) {
                enlarged.push(rows[row].clone());
                notes.push((means[row], when, median));
            }
        }
    }
    html! {
        @for ((name, mean), when, median) in notes {
            p.outlier {
                a href=(page.with("name", name)) { (name) } " is an outlier" (when) ": "
                b { (unit.show(mean)) } ", compared with a median of " (unit.show(median))
            }
        }
        (scale.legend(&levels))
        @if rows.len() > MAX_LABELS && !enlarged.is_empty() { (Map { rows: &enlarged, ..map }) }
        div.rows { (map) }
    }
}

/// Renders a heat map of averages, with one row per group and one column per metric.
pub fn of_means(groups: &[Group], metrics: &[Metric], page: &Address) -> Markup {
    let means = |group: &Group| {
        group.values.iter().map(|values| Aggregation::Mean.of(values.iter().copied())).collect()
    };
    let values: Vec<Vec<f32>> = groups.iter().map(means).collect();
    let scale = Scale::of(&values, metrics[0].unit);
    let rows = scale.rows(groups, &values);
    let levels = scale.levels();
    let names: Vec<_> = metrics.iter().map(|metric| metric.name).collect();
    html! {
        (scale.legend(&levels))
        div.rows { (Map { rows: &rows, columns: Columns::Names(&names), levels: &levels, link: (page, "name") }) }
    }
}

/// Returns the rows whose average is at least twice or at most half the median of their file system. Each
/// result is a row index and that median, and the largest deviation comes first.
fn outliers(means: &[(&str, f32)]) -> Vec<(usize, f32)> {
    let file_system = |row: &usize| crate::site::target::split_name(means[*row].0);
    let known: Vec<usize> = (0..means.len()).filter(|row| !means[*row].1.is_nan()).collect();
    let distance = |(row, median): &(usize, f32)| (means[*row].1 / median).log2().abs();
    let mut found = Vec::new();
    for peers in
        known.chunk_by(|one, other| file_system(one) == file_system(other)).filter(|peers| peers.len() > 2)
    {
        let mut values: Vec<f32> = peers.iter().map(|row| means[*row].1).collect();
        let median = *values.select_nth_unstable_by(peers.len() / 2, f32::total_cmp).1;
        found.extend(peers.iter().map(|row| (*row, median)).filter(|row| distance(row) >= 1.0));
    }
    found.sort_by(|one, other| distance(other).total_cmp(&distance(one)));
    found.truncate(MAX_OUTLIERS);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_pixels() {
        let values = [vec![0.0, 4.0, 1.0, f32::NAN]];
        let scale = Scale::of(&values, Unit::Count);
        let address = image(&scale.rows(&[Group::default()], &values), &scale.levels()).unwrap();
        let bytes = BASE64_STANDARD.decode(address.split_once(',').unwrap().1).unwrap();
        let mut pixels = [0; 4];
        png::Decoder::new(std::io::Cursor::new(bytes)).read_info().unwrap().next_frame(&mut pixels).unwrap();
        assert_eq!(pixels, [0, 127, 64, LEVELS]);
    }

    #[test]
    fn a_target_is_compared_with_its_own_file_system() {
        let names = ["a-OST0", "a-OST1", "a-OST2", "a-OST3", "b-OST0", "b-OST1", "b-OST2"];
        let means: Vec<_> = names.into_iter().zip([1.0, 3.0, f32::NAN, 1.0, 90.0, 9.0, 99.0]).collect();
        assert_eq!(outliers(&means), [(5, 90.0), (1, 1.0)]);
    }
}
