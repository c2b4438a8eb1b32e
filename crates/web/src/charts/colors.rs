//! Chooses colors for series that have no fixed position in the site, such as jobs.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::MAX_SERIES;
use crate::metrics::ObjectKind;

/// Returns a different color for each name. A color depends on the name and not on its rank, so a series
/// keeps its color when the ranking changes. A name loses its usual color only if another name in the chart
/// has the same usual color.
pub(crate) fn by_name(names: &[&str]) -> Vec<usize> {
    let mut colors: Vec<usize> = names.iter().map(|name| usual_color(name)).collect();
    let mut unused: Vec<usize> = (0..MAX_SERIES).filter(|color| !colors.contains(color)).collect();
    let mut order: Vec<usize> = (0..names.len()).collect();
    order.sort_by_key(|series| (metric_column(names[*series]).is_none(), names[*series]));
    let mut is_taken = [false; MAX_SERIES];
    for series in order {
        let color = &mut colors[series];
        if is_taken[*color] {
            *color = unused.pop().unwrap_or(*color);
        }
        is_taken[*color] = true;
    }
    colors
}

/// A metric such as `open` has the same color as in a widget.
fn usual_color(name: &str) -> usize {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    metric_column(name).unwrap_or(hasher.finish() as usize) % MAX_SERIES
}

fn metric_column(name: &str) -> Option<usize> {
    ObjectKind::ALL.into_iter().find_map(|kind| kind.column(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colors_are_distinct_and_independent_of_rank() {
        let mut names = ["write", "a.1", "b.1", "c.1", "d.1", "e.1", "f.1", "g.1", "h.1", "i.1"];
        let mut colors = by_name(&names);
        assert_eq!(Some(colors[0]), ObjectKind::Ost.column("write"));
        names.reverse();
        colors.reverse();
        assert_eq!(by_name(&names), colors);
        colors.sort_unstable();
        assert_eq!(colors, Vec::from_iter(0..MAX_SERIES));
    }
}
