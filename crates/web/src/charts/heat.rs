//! Heat-maps: a palette image with one pixel for each cell, which the browser makes larger.

use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Markup, Render, html};
use png::{ColorType, Compression, Encoder};
use serde_json::json;

use super::{percent, time_axis, times};
use crate::address::Address;
use crate::figures::{Combine, Figure};
use crate::history::Grid;
use crate::units::Unit;
use crate::widget::Group;

/// From little to much, each brighter than the one before, so that they differ without seeing colours (viridis, CC0).
const SCALE: [[u8; 3]; 5] = [[68, 1, 84], [59, 82, 139], [33, 145, 140], [94, 201, 98], [253, 231, 37]];
const LEVELS: u8 = 128;
/// Up to so many rows have their names beside them, each so many pixels high.
const NAMED: (usize, usize) = (48, 18);
/// Rows that are shown once more because they stand out.
const OUTLIERS: usize = 4;

/// A colour, and what it means.
pub type Level = ([u8; 3], String);
/// A name, and for each column the number of a level. The number behind the last level has no colour.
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
    /// Where a row leads, with its name as this parameter.
    pub link: (&'a Address, &'a str),
}

impl Render for Map<'_> {
    fn render(&self) -> Markup {
        let is_named = self.rows.len() <= NAMED.0;
        let height = self.rows.len() * if is_named { NAMED.1 } else { (600 / self.rows.len()).max(1) };
        let (grid, columns) = match self.columns {
            Columns::Times(grid) => (Some(grid), &[][..]),
            Columns::Names(names) => (None, names),
        };
        let rows: Vec<_> = self.rows.iter().map(|(name, _)| name).collect();
        let (page, parameter) = self.link;
        let data = json!({"rows": rows, "columns": columns, "levels": self.levels, "page": page.to_string(), "parameter": parameter});
        // Where there is no room for all names, every so many stand at the top of their rows.
        let every = (NAMED.1 * if is_named { 1 } else { 3 } * rows.len()).div_ceil(height.max(1)).max(1);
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
                @if let Some(grid) = grid { (time_axis(grid)) } @else if columns.len() <= NAMED.0 {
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

/// As a `data:` address; `None` without cells.
fn image(rows: &[Row<'_>], levels: &[Level]) -> Option<String> {
    let mut bytes = Vec::new();
    let mut encoder = Encoder::new(&mut bytes, rows.first()?.1.len() as u32, rows.len() as u32);
    encoder.set_color(ColorType::Indexed);
    encoder.set_compression(Compression::Fastest);
    encoder.set_palette(levels.iter().flat_map(|(colour, _)| *colour).chain([0; 3]).collect::<Vec<_>>());
    encoder.set_trns(levels.iter().map(|_| 255).chain([0]).collect::<Vec<_>>());
    let pixels: Vec<u8> = rows.iter().flat_map(|(_, cells)| cells).copied().collect();
    encoder.write_header().ok()?.write_image_data(&pixels).ok()?;
    Some(format!("data:image/png;base64,{}", BASE64_STANDARD.encode(bytes)))
}

/// Levels go with the root of a value: a hundredth of the most is still seen.
struct Scale {
    most: f32,
    unit: Unit,
}

impl Scale {
    fn of(rows: &[Vec<f32>], unit: Unit) -> Self {
        Self { most: rows.iter().flatten().copied().fold(0.0, f32::max), unit }
    }

    fn rows<'a>(&self, groups: &'a [Group], values: &[Vec<f32>]) -> Vec<Row<'a>> {
        let cell = |value: &f32| {
            if value.is_nan() {
                LEVELS
            } else {
                ((value / self.most).sqrt() * f32::from(LEVELS - 1) + 0.5) as u8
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
            ([0, 1, 2].map(mix), format!("≈ {}", self.unit.show(self.most * part * part)))
        };
        (0..LEVELS).map(level).collect()
    }

    fn legend(&self, levels: &[Level]) -> Markup {
        html! {
            p.note {
                "0 " img.scale alt="to" src=[image(&[("", (0..LEVELS).collect())], levels)];
                " " (self.unit.show(self.most))
            }
        }
    }
}

/// A row for each group, a column for each time. Among thousands of rows one is a hair's breadth, so outliers come first.
pub fn over_time(groups: &[Group], unit: Unit, grid: &Grid, page: &Address) -> Markup {
    let values: Vec<_> = groups.iter().map(Group::total).collect();
    let scale = Scale::of(&values, unit);
    let rows = scale.rows(groups, &values);
    let levels = scale.levels();
    let map = Map { rows: &rows, columns: Columns::Times(grid), levels: &levels, link: (page, "name") };
    let mut enlarged = Vec::new();
    let mut notes = Vec::new();
    // What has just begun is lost in the mean of the whole time.
    for (first, when) in [(0, ""), (grid.points - grid.points.div_ceil(12), " lately")] {
        let mean = |values: &Vec<f32>| Combine::Mean.of(values[first..].iter().copied());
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
                a href=(page.with("name", name)) { (name) } " stands out" (when) ": "
                b { (unit.show(mean)) } ", where " (unit.show(median)) " is usual"
            }
        }
        (scale.legend(&levels))
        @if rows.len() > NAMED.0 && !enlarged.is_empty() { (Map { rows: &enlarged, ..map }) }
        div.rows { (map) }
    }
}

/// A row for each group, a column for each figure.
pub fn of_means(groups: &[Group], figures: &[Figure], page: &Address) -> Markup {
    let means =
        |group: &Group| group.values.iter().map(|values| Combine::Mean.of(values.iter().copied())).collect();
    let values: Vec<Vec<f32>> = groups.iter().map(means).collect();
    let scale = Scale::of(&values, figures[0].unit);
    let rows = scale.rows(groups, &values);
    let levels = scale.levels();
    let names: Vec<_> = figures.iter().map(|figure| figure.name).collect();
    html! {
        (scale.legend(&levels))
        div.rows { (Map { rows: &rows, columns: Columns::Names(&names), levels: &levels, link: (page, "name") }) }
    }
}

/// Rows with twice or half the median of their file system, the farthest first, each with that median.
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
    found.truncate(OUTLIERS);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_pixels() {
        let values = [vec![0.0, 4.0, 1.0, f32::NAN]];
        let scale = Scale::of(&values, Unit::Count);
        let address =
            image(&scale.rows(&[Group { name: String::new(), values: vec![] }], &values), &scale.levels())
                .unwrap();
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
