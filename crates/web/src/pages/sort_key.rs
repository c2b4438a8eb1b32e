//! The order of the cells in a table column.

use std::cmp::Ordering;

use crate::natural_order::NaturalKey;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    pub(crate) fn reversed(self) -> Self {
        if self == Self::Ascending { Self::Descending } else { Self::Ascending }
    }
}

#[derive(Debug)]
pub(crate) enum SortKey {
    Number(f64),
    Text(NaturalKey),
    Missing,
}

impl SortKey {
    /// In both directions, numbers come first and empty cells last, so that "unknown" never tops a ranking.
    pub(crate) fn compare(&self, other: &Self, direction: Direction) -> Ordering {
        let ascending = match (self, other) {
            (Self::Number(one), Self::Number(other)) => one.total_cmp(other),
            (Self::Text(one), Self::Text(other)) => one.cmp(other),
            (Self::Missing, Self::Missing) => Ordering::Equal,
            (Self::Number(_), _) | (_, Self::Missing) => return Ordering::Less,
            (_, Self::Number(_)) | (Self::Missing, _) => return Ordering::Greater,
        };
        if direction == Direction::Ascending { ascending } else { ascending.reverse() }
    }
}
