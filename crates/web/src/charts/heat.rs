//! Renders heat maps as indexed PNG images with one pixel per cell. The browser scales them up.

use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Html, Output, ToHtml, html};
use png::{ColorType, Compression, Encoder};
use serde_json::json;

use super::{grid_for_script, percent, time_axis};
use crate::history::Grid;
use crate::metrics::{Aggregation, Metric};
use crate::site::target::split_name;
use crate::units::Unit;
use crate::url::Url;
use crate::widget::Group;

/// The color scale from low to high (viridis, CC0). Brightness increases steadily, so it also works for
/// color-blind users.
const SCALE: [[u8; 3]; 5] = [[68, 1, 84], [59, 82, 139], [33, 145, 140], [94, 201, 98], [253, 231, 37]];
const LEVELS: u8 = 128;
/// In a heat map with up to this many rows or columns, each one has a label.
const MAX_LABELS: usize = 48;
/// Height of a row that has a label.
const ROW_HEIGHT_PIXELS: usize = 18;
/// The approximate height of a heat map that has too many rows to label. The map is taller if that is needed
/// to give each row one pixel.
const DENSE_MAP_HEIGHT_PIXELS: usize = 600;
/// Maximum number of outlier rows that each comparison repeats above the heat map.
const MAX_OUTLIERS: usize = 4;

/// An RGB color and the label of the value that it represents.
pub(crate) type Level = ([u8; 3], String);
/// A row's name and one level index per column. The index after the last level is transparent.
pub(crate) type Row<'a> = (&'a str, Vec<u8>);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Columns<'a> {
    Times(&'a Grid),
    Names(&'a [&'a str]),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct HeatMap<'a> {
    pub rows: &'a [Row<'a>],
    pub columns: Columns<'a>,
    pub levels: &'a [Level],
    /// The page that each row links to.
    pub row_page: &'a Url,
    /// The URL parameter of `row_page` that receives the row's name.
    pub row_parameter: &'a str,
}

impl ToHtml for HeatMap<'_> {
    /// Renders the cells as one stretched image, with the row names and with a time axis or column names.
    fn append_html_to(&self, output: &mut Output) {
        let (grid, column_names) = match self.columns {
            Columns::Times(grid) => (Some(grid), &[][..]),
            Columns::Names(names) => (None, names),
        };

        // `live.js` needs this to describe the cell under the pointer, and to follow its link.
        let data = json!({
            "rows": self.rows.iter().map(|(name, _)| name).collect::<Vec<_>>(),
            "columns": column_names,
            "levels": self.levels,
            "page": self.row_page.to_string(),
            "parameter": self.row_parameter,
        });

        let cells = image(self.rows, self.levels);
        output.push(html! {
            div.heat {
                (self.row_labels())
                svg width="100%" height=(self.height_pixels()) aria-hidden="true" data-map=(data)
                    data-times=[grid.map(grid_for_script)] {
                    image width="100%" height="100%" preserveAspectRatio="none" href=[cells] {}
                }
                @if let Some(grid) = grid { (time_axis(grid)) } @else { (column_labels(column_names)) }
            }
        });
    }
}

impl HeatMap<'_> {
    fn has_space_for_all_labels(&self) -> bool {
        self.rows.len() <= MAX_LABELS
    }

    fn height_pixels(&self) -> usize {
        if self.has_space_for_all_labels() {
            return self.rows.len() * ROW_HEIGHT_PIXELS;
        }
        self.rows.len() * (DENSE_MAP_HEIGHT_PIXELS / self.rows.len()).max(1)
    }

    /// If there is no space for all labels, only every n-th row has one.
    fn row_labels(&self) -> Html {
        let height = self.height_pixels();
        let label_spacing = ROW_HEIGHT_PIXELS * if self.has_space_for_all_labels() { 1 } else { 3 };
        let rows_per_label = (label_spacing * self.rows.len()).div_ceil(height.max(1)).max(1);

        html! {
            svg.names height=(height) {
                @for (index, (name, _)) in self.rows.iter().enumerate().step_by(rows_per_label) {
                    a href=(self.row_page.with(self.row_parameter, name)) {
                        text y=(index * height / self.rows.len() + 13) { (name) " " }
                    }
                }
            }
        }
    }
}

fn column_labels(names: &[&str]) -> Html {
    html! {
        @if names.len() <= MAX_LABELS {
            svg.axis.upright.few[names.len() <= 10] width="100%" height="64" {
                @for (index, name) in names.iter().enumerate() {
                    text x=(percent((index as f32 + 0.5) / names.len() as f32)) y="5" { (name) " " }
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

/// Interpolates the color at a position from 0 to 1 on the [`SCALE`].
fn color_at(position: f32) -> [u8; 3] {
    let index = position * (SCALE.len() - 1) as f32;
    let below = SCALE[index as usize];
    let above = SCALE[index.ceil() as usize];
    let weight = index.fract();
    std::array::from_fn(|channel| {
        (f32::from(below[channel]) * (1.0 - weight) + f32::from(above[channel]) * weight) as u8
    })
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
        let cells = values.iter().map(|values| values.iter().map(|value| self.level_of(*value)).collect());
        groups.iter().map(|group| &*group.name).zip(cells).collect()
    }

    /// A missing value gets the transparent index after the last level.
    fn level_of(&self, value: f32) -> u8 {
        if value.is_nan() { LEVELS } else { ((value / self.max).sqrt() * f32::from(LEVELS - 1) + 0.5) as u8 }
    }

    fn levels(&self) -> Vec<Level> {
        let positions = (0..LEVELS).map(|level| f32::from(level) / f32::from(LEVELS - 1));
        positions
            .map(|position| {
                (color_at(position), format!("≈ {}", self.unit.show(self.max * position * position)))
            })
            .collect()
    }

    fn legend(&self, levels: &[Level]) -> Html {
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
pub(crate) fn over_time(groups: &[Group], unit: Unit, grid: &Grid, page: &Url) -> Html {
    let values: Vec<_> = groups.iter().map(Group::total).collect();
    let scale = Scale::of(&values, unit);
    let rows = scale.rows(groups, &values);
    let levels = scale.levels();
    let map = HeatMap {
        rows: &rows,
        columns: Columns::Times(grid),
        levels: &levels,
        row_page: page,
        row_parameter: "name",
    };

    let outliers = outliers_over_time(groups, &values, grid);
    let outlier_rows: Vec<_> = outliers.iter().map(|outlier| rows[outlier.row].clone()).collect();
    html! {
        @for Outlier { row, mean, median, is_only_recent } in outliers {
            @let name = &groups[row].name;
            p.outlier {
                a href=(page.with("name", name)) { (name) } " is an outlier"
                @if is_only_recent { " in the most recent data" } ": "
                b { (unit.show(mean)) } ", compared with a median of " (unit.show(median))
            }
        }
        (scale.legend(&levels))
        @if rows.len() > MAX_LABELS && !outlier_rows.is_empty() { (HeatMap { rows: &outlier_rows, ..map }) }
        div.rows { (map) }
    }
}

/// A row of a heat map whose mean is far from the median of its peers.
struct Outlier {
    row: usize,
    mean: f32,
    median: f32,
    is_only_recent: bool,
}

/// Finds the outliers of the whole time range, and then those of its last twelfth, because a recent change
/// disappears in the overall average.
fn outliers_over_time(groups: &[Group], values: &[Vec<f32>], grid: &Grid) -> Vec<Outlier> {
    let first_recent_point = grid.points - grid.points.div_ceil(12);

    let mut found: Vec<Outlier> = Vec::new();
    for first_point in [0, first_recent_point] {
        let means = means_from(first_point, groups, values);
        for (row, median) in outliers(&means) {
            if found.iter().all(|known| known.row != row) {
                let (_, mean) = means[row];
                found.push(Outlier { row, mean, median, is_only_recent: first_point > 0 });
            }
        }
    }
    found
}

/// Returns the name of each group with the mean of its `values` from `first_point` on.
fn means_from<'a>(first_point: usize, groups: &'a [Group], values: &[Vec<f32>]) -> Vec<(&'a str, f32)> {
    let means = values.iter().map(|values| Aggregation::Mean.of(values[first_point..].iter().copied()));
    groups.iter().map(|group| &*group.name).zip(means).collect()
}

/// Renders a heat map of averages, with one row per group and one column per metric.
pub(crate) fn of_means(groups: &[Group], metrics: &[Metric], page: &Url) -> Html {
    let means = |group: &Group| {
        group.values.iter().map(|values| Aggregation::Mean.of(values.iter().copied())).collect()
    };
    let values: Vec<Vec<f32>> = groups.iter().map(means).collect();
    let scale = Scale::of(&values, metrics[0].unit);
    let rows = scale.rows(groups, &values);
    let levels = scale.levels();
    let names: Vec<_> = metrics.iter().map(|metric| metric.name).collect();
    let map = HeatMap {
        rows: &rows,
        columns: Columns::Names(&names),
        levels: &levels,
        row_page: page,
        row_parameter: "name",
    };
    html! {
        (scale.legend(&levels))
        div.rows { (map) }
    }
}

/// Returns the rows whose average is at least twice or at most half the median of their file system. Each
/// result is a row index and that median, and the largest deviation comes first.
fn outliers(means: &[(&str, f32)]) -> Vec<(usize, f32)> {
    // The rows are sorted by name, so the targets of one kind and file system are next to each other.
    let known: Vec<usize> = (0..means.len()).filter(|row| !means[*row].1.is_nan()).collect();
    let peer_groups = known.chunk_by(|one, other| split_name(means[*one].0) == split_name(means[*other].0));

    let mut found = Vec::new();
    for peers in peer_groups.filter(|peers| peers.len() > 2) {
        let mut values: Vec<f32> = peers.iter().map(|row| means[*row].1).collect();
        let (_, &mut median, _) = values.select_nth_unstable_by(peers.len() / 2, f32::total_cmp);
        for &row in peers {
            let doublings = (means[row].1 / median).log2().abs();
            if doublings >= 1.0 {
                found.push((doublings, row, median));
            }
        }
    }

    found.sort_by(|(one, ..), (other, ..)| other.total_cmp(one));
    found.into_iter().take(MAX_OUTLIERS).map(|(_, row, median)| (row, median)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_pixels() {
        let values = [vec![0.0, 4.0, 1.0, f32::NAN]];
        let scale = Scale::of(&values, Unit::Count);
        let url = image(&scale.rows(&[Group::default()], &values), &scale.levels()).unwrap();
        let bytes = BASE64_STANDARD.decode(url.split_once(',').unwrap().1).unwrap();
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
