//! Lists of the busiest actors, and their sums over servers and over time.

use std::collections::HashMap;
use std::sync::Arc;

use coordinatool_observer_api::activity::RateSummary;

/// Number of targets that [`Details`] lists.
const MAX_TARGETS: usize = 4;

/// Amounts per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rates {
    pub operations: f32,
    pub read_bytes: f32,
    pub write_bytes: f32,
}

impl Rates {
    pub(crate) fn bytes(self) -> f32 {
        self.read_bytes + self.write_bytes
    }

    pub fn add_weighted(&mut self, other: Self, weight: f32) {
        self.operations += other.operations * weight;
        self.read_bytes += other.read_bytes * weight;
        self.write_bytes += other.write_bytes * weight;
    }

    /// Returns the larger of two shares: that of `total`'s operations, and that of `total`'s bytes. A list
    /// that is sorted by this value starts with the busiest actors by either measure.
    pub(crate) fn largest_share(self, total: Self) -> f32 {
        // `max` ignores the NaN of 0 / 0.
        (self.operations / total.operations).max(self.bytes() / total.bytes()).max(0.0)
    }
}

impl From<RateSummary> for Rates {
    fn from(summary: RateSummary) -> Self {
        let [operations, read_bytes, write_bytes] = summary.map(|rate| rate as f32);
        Self { operations, read_bytes, write_bytes }
    }
}

impl From<Rates> for RateSummary {
    fn from(rates: Rates) -> Self {
        [rates.operations, rates.read_bytes, rates.write_bytes].map(f64::from)
    }
}

/// The load of one actor.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Row {
    pub id: Arc<str>,
    pub rates: Rates,
    /// The uid of a job. Like `details`, it is missing in the ranking of a single target.
    pub user: Option<u32>,
    pub details: Option<Box<Details>>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Details {
    /// Calls per second by operation, highest first.
    pub operations: Vec<(Arc<str>, f32)>,
    /// The targets with most of the actor's load.
    pub targets: Vec<(Arc<str>, Rates)>,
}

impl Details {
    /// Sorts both lists, and keeps the busiest targets. `total` is the actor's load on all targets.
    pub(crate) fn new(
        mut operations: Vec<(Arc<str>, f32)>,
        mut targets: Vec<(Arc<str>, Rates)>,
        total: Rates,
    ) -> Self {
        operations.sort_unstable_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        targets.sort_unstable_by(|a, b| {
            b.1.largest_share(total).total_cmp(&a.1.largest_share(total)).then_with(|| a.0.cmp(&b.0))
        });
        targets.truncate(MAX_TARGETS);
        targets.shrink_to_fit();
        Self { operations, targets }
    }

    fn sum(parts: &[(&Self, f32)], total: Rates) -> Self {
        let mut operations = HashMap::<_, f32>::new();
        let mut targets = HashMap::<_, Rates>::new();
        for (details, weight) in parts {
            for (name, rate) in &details.operations {
                *operations.entry(name.clone()).or_default() += rate * weight;
            }
            for (name, rates) in &details.targets {
                targets.entry(name.clone()).or_default().add_weighted(*rates, *weight);
            }
        }
        Self::new(operations.into_iter().collect(), targets.into_iter().collect(), total)
    }
}

/// The part of a ranking that a caller needs. Details are expensive to decode and to add up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection<'a> {
    All,
    WithoutDetails,
    /// The row with this id, including its details.
    Only(&'a str),
}

impl Selection<'_> {
    pub(crate) fn includes(self, id: &str) -> bool {
        !matches!(self, Self::Only(wanted) if wanted != id)
    }
}

/// The weighted sum of one actor's rows in several rankings.
struct RowSum<'a> {
    row: Row,
    /// The details of each row, with the row's weight. They are added up last, because that needs the actor's
    /// total load.
    details: Vec<(&'a Details, f32)>,
}

impl<'a> RowSum<'a> {
    fn new(id: &Arc<str>) -> Self {
        Self { row: Row { id: id.clone(), ..Row::default() }, details: Vec::new() }
    }

    fn add(&mut self, row: &'a Row, weight: f32, selection: Selection<'_>) {
        self.row.rates.add_weighted(row.rates, weight);
        self.row.user = self.row.user.or(row.user);
        if selection != Selection::WithoutDetails
            && let Some(details) = &row.details
        {
            self.details.push((details, weight));
        }
    }

    fn finish(mut self) -> Row {
        if !self.details.is_empty() {
            self.row.details = Some(Details::sum(&self.details, self.row.rates).into());
        }
        self.row
    }
}

/// The busiest actors of one kind.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ranking {
    /// The load of all actors, including those without a row.
    pub total: Rates,
    pub rows: Vec<Row>,
}

impl Ranking {
    pub(crate) fn row(&self, id: &str) -> Option<&Row> {
        self.rows.iter().find(|row| *row.id == *id)
    }

    /// Returns the weighted sum of rankings, with the largest shares first. Returns `None` if there are no
    /// parts, because the load is then unknown.
    pub fn sum<'a>(
        parts: impl IntoIterator<Item = (&'a Self, f32)>,
        selection: Selection<'_>,
    ) -> Option<Self> {
        let mut total = None::<Rates>;
        let mut sums = HashMap::<&str, RowSum<'_>>::new();
        for (ranking, weight) in parts {
            total.get_or_insert_default().add_weighted(ranking.total, weight);
            for row in ranking.rows.iter().filter(|row| selection.includes(&row.id)) {
                sums.entry(&row.id).or_insert_with(|| RowSum::new(&row.id)).add(row, weight, selection);
            }
        }

        let total = total?;
        let mut sum = Self { total, rows: sums.into_values().map(RowSum::finish).collect() };
        sum.sort_by(|rates| rates.largest_share(total));
        Some(sum)
    }

    /// Sorts the rows by a measure, highest first.
    pub(crate) fn sort_by(&mut self, measure: impl Fn(Rates) -> f32) {
        self.rows.sort_unstable_by(|a, b| {
            measure(b.rates).total_cmp(&measure(a.rates)).then_with(|| a.id.cmp(&b.id))
        });
    }
}
