//! Parses widgets and loads their data. A URL describes a widget completely:
//! `/widget?figure=bandwidth&chart=area&by=server&only=scratch`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::history::{Grid, History};
use crate::metrics::{Accumulator, Aggregation, Metric, ObjectKind};
use crate::natural_order::NaturalKey;
use crate::site::Site;
use crate::url::Url;

/// The URL parameters that define a widget.
pub(crate) const PARAMETERS: &[&str] = &["figure", "chart", "by", "only", "include"];

/// The name of the only group of a widget that is not broken down.
pub(crate) const WHOLE_SITE: &str = "all";

/// A value of the `figure` URL parameter: one metric, or a set of related metrics.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct MetricSet {
    pub name: &'static str,
    pub title: &'static str,
    pub kind: ObjectKind,
    pub columns: Range<usize>,
}

impl MetricSet {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let sets = [
            Self { name: "bandwidth", title: "Throughput", kind: ObjectKind::Ost, columns: 0..2 },
            Self {
                name: "each_operation",
                title: "Metadata operations by type",
                kind: ObjectKind::Mdt,
                columns: 6..16,
            },
            Self { name: "hsm_queue", title: "HSM queue", kind: ObjectKind::Hsm, columns: 0..2 },
        ];
        let single = |kind: ObjectKind| {
            (0..).zip(kind.metrics()).map(move |(at, one)| Self {
                name: one.name,
                title: one.title,
                kind,
                columns: at..at + 1,
            })
        };
        sets.into_iter().chain(ObjectKind::ALL.into_iter().flat_map(single))
    }

    /// Returns the metrics in the set. There is at least one, and all have the same unit.
    pub(crate) fn members(&self) -> &'static [Metric] {
        &self.kind.metrics()[self.columns.clone()]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Chart {
    Line,
    Area,
    Heat,
    Matrix,
    Bars,
    Number,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Grouping {
    FileSystem,
    Server,
    Target,
    Site,
}

/// The chart types, each with its URL value and its label. The first is the default.
pub(crate) const CHARTS: &[(&str, &str, Chart)] = &[
    ("line", "Lines", Chart::Line),
    ("area", "Stacked areas", Chart::Area),
    ("heat", "Heat map over time", Chart::Heat),
    ("matrix", "Heat map of averages", Chart::Matrix),
    ("bars", "Bar chart of averages", Chart::Bars),
    ("number", "Latest value", Chart::Number),
];
pub(crate) const GROUPINGS: &[(&str, &str, Grouping)] = &[
    ("fs", "File system", Grouping::FileSystem),
    ("server", "Server", Grouping::Server),
    ("target", "Target", Grouping::Target),
    ("site", "Entire site", Grouping::Site),
];

/// A chart definition: the metrics, the chart type and the grouping.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Widget {
    pub(crate) metrics: MetricSet,
    pub(crate) chart: Chart,
    by: Grouping,
    /// Restricts the widget to this file system, server or target. Empty means no restriction.
    pub(crate) only: String,
    /// The name of a group that the chart shows even if its values are not among the highest. An empty string
    /// means no such group.
    pub(crate) include: String,
}

/// The values of one file system, server or target.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub name: String,
    /// The position among all objects of this type in the site, which selects the color in every chart.
    /// `None` for the entire site.
    pub position_in_site: Option<usize>,
    /// One series per metric, with one value per grid point.
    pub values: Vec<Vec<f32>>,
    /// The grid points at which the values are sums over only some of the targets.
    pub partial_points: Vec<usize>,
}

impl Group {
    /// Returns the sum of all metrics at each point.
    pub(crate) fn total(&self) -> Vec<f32> {
        (0..self.values[0].len())
            .map(|point| Aggregation::Sum.of(self.values.iter().map(|values| values[point])))
            .collect()
    }
}

/// A URL parameter of a widget has an unknown value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Unknown value {value:?} for the URL parameter {parameter}.")]
pub struct UnknownValue {
    parameter: &'static str,
    value: String,
}

/// Returns the option that a URL parameter names. The first option is the default.
fn choose<T>(
    url: &Url,
    parameter: &'static str,
    mut options: impl Iterator<Item = (&'static str, T)>,
) -> Result<T, UnknownValue> {
    let value = url.get(parameter);
    match options.find(|(name, _)| value.is_empty() || *name == value) {
        Some((_, option)) => Ok(option),
        None => Err(UnknownValue { parameter, value: value.to_owned() }),
    }
}

impl Widget {
    /// Parses a widget from a URL query.
    ///
    /// # Errors
    /// Fails if a parameter has an unknown value. The message names the parameter.
    pub fn from_url(url: &Url) -> Result<Self, UnknownValue> {
        let metrics = choose(url, "figure", MetricSet::all().map(|set| (set.name, set)))?;
        let chart = choose(url, "chart", CHARTS.iter().map(|&(name, _, chart)| (name, chart)))?;
        let grouping = choose(url, "by", GROUPINGS.iter().map(|&(name, _, grouping)| (name, grouping)))?;

        // HSM and server metrics cannot be broken down further, so use the finest grouping that they have.
        let by = match (grouping, metrics.kind) {
            (Grouping::Server | Grouping::Target, ObjectKind::Hsm) => Grouping::FileSystem,
            (Grouping::Target, ObjectKind::Server) => Grouping::Server,
            _ => grouping,
        };
        Ok(Self {
            metrics,
            chart,
            by,
            only: url.get("only").to_owned(),
            include: url.get("include").to_owned(),
        })
    }

    pub(crate) fn title(&self) -> String {
        let by = match self.by {
            Grouping::Server => " by server",
            Grouping::Target => " by target",
            Grouping::FileSystem | Grouping::Site => "",
        };
        format!("{}{by}", self.metrics.title)
    }

    /// Returns the URL path of the page that shows one group of this widget.
    pub(crate) fn page(&self) -> &'static str {
        match self.by {
            _ if self.metrics.kind == ObjectKind::Hsm => "/hsm",
            Grouping::FileSystem => "/fs",
            Grouping::Server => "/server",
            Grouping::Target => "/target",
            Grouping::Site => "/",
        }
    }

    /// Returns the objects that have this widget's metrics, as `[name, file system, server]`. A server is
    /// listed for each file system that it serves.
    fn subjects<'a>(&self, site: &'a Site) -> Vec<[&'a str; 3]> {
        let targets = site.targets.values();
        match self.metrics.kind {
            ObjectKind::Hsm => site.hsm().map(|(_, status)| [&status.fsname, &status.fsname, ""]).collect(),
            ObjectKind::Server => {
                let serving = targets.map(|target| [&*target.server, &target.file_system, &target.server]);
                site.servers.keys().map(|name| [name, "", name]).chain(serving).collect()
            }
            kind => targets
                .filter(|target| target.kind == kind)
                .map(|target| [target.name(), &target.file_system, &target.server])
                .collect(),
        }
    }

    /// Loads the widget's data, sorted by group name. A target's whole history is attributed to its current
    /// server.
    pub(crate) fn groups(&self, site: &Site, history: &History, grid: &Grid) -> Vec<Group> {
        // Each list is sorted, because it comes from the keys of a map.
        let names_by_type: [Vec<&str>; 3] = [
            site.file_systems().into_keys().collect(),
            site.servers.keys().map(String::as_str).collect(),
            site.targets.keys().map(String::as_str).collect(),
        ];

        let mut groups = Vec::new();
        for (name, members) in self.members_by_group(site) {
            let object = if self.by == Grouping::Site { self.only.as_str() } else { name };
            let position_in_site = names_by_type.iter().find_map(|names| names.binary_search(&object).ok());
            groups.push(Group {
                name: name.to_owned(),
                position_in_site,
                ..self.aggregate(&members, history, grid)
            });
        }
        groups.sort_by_cached_key(|group| NaturalKey::of(&group.name));
        groups
    }

    /// Returns the names of the objects that pass the widget's filter, by the name of their group.
    fn members_by_group<'a>(&self, site: &'a Site) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let mut members = BTreeMap::<_, BTreeSet<_>>::new();
        for [name, file_system, server] in self.subjects(site) {
            let group = match self.by {
                Grouping::FileSystem => file_system,
                Grouping::Server => server,
                Grouping::Target => name,
                Grouping::Site => WHOLE_SITE,
            };
            let is_selected = self.only.is_empty() || [name, file_system, server].contains(&&*self.only);
            if is_selected && !group.is_empty() {
                members.entry(group).or_default().insert(name);
            }
        }
        members
    }

    /// Combines the histories of `members`, which are targets, servers or HSM daemons. The caller sets the
    /// name and the position of the group.
    fn aggregate(&self, members: &BTreeSet<&str>, history: &History, grid: &Grid) -> Group {
        // All metrics of a set are aggregated in the same way, and are recorded together.
        let metrics = self.metrics.members();
        let aggregation = metrics[0].aggregation;

        let mut by_metric = vec![vec![Accumulator::default(); grid.points]; metrics.len()];
        for member in members {
            let of_member = history.read(self.metrics.kind, member, self.metrics.columns.clone(), grid);
            for (accumulators, values) in by_metric.iter_mut().zip(of_member) {
                accumulators.iter_mut().zip(values).for_each(|(accumulator, value)| accumulator.add(value));
            }
        }

        // A sum that lacks some of its targets would look like a drop in load, so the chart marks such
        // points. HSM metrics get no mark, because the note that explains the mark speaks of targets.
        let mut partial_points = Vec::new();
        if aggregation == Aggregation::Sum && self.metrics.kind != ObjectKind::Hsm {
            for (point, accumulator) in by_metric[0].iter().enumerate() {
                if (1..members.len()).contains(&accumulator.count()) {
                    partial_points.push(point);
                }
            }
        }

        let values =
            by_metric.iter().map(|series| series.iter().map(|point| point.get(aggregation)).collect());
        Group { values: values.collect(), partial_points, ..Group::default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::site::tests::receive_targets;

    #[test]
    fn groupings() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        let mut site = Site::default();
        receive_targets(&mut site, "x", 1, 1, json!([{"name": "a-OST0000"}, {"name": "b-OST0000"}]));
        receive_targets(&mut site, "y", 1, 1, json!([{"name": "a-OST0001"}]));
        let ost = ObjectKind::Ost;
        let server = ObjectKind::Server;
        for (kind, name, value) in [
            (ost, "a-OST0000", 1.0),
            (ost, "a-OST0001", 2.0),
            (ost, "b-OST0000", 6.0),
            (server, "x", 1.0),
            (server, "y", 3.0),
        ] {
            history.record(kind, name, 100, &kind.values(|_| Some(value))).unwrap();
        }
        for (query, wanted) in [
            ("figure=read", "a=3 b=6"),
            ("figure=read&by=server", "x=7 y=2"),
            ("figure=read&by=server&only=a", "x=1 y=2"),
            ("figure=bandwidth&by=target&only=y", "a-OST0001=4"),
            ("figure=latency&by=site", "all=3"),
            ("figure=load", "a=2 b=1"),
            ("figure=load&by=site", "all=2"),
        ] {
            let groups = Widget::from_url(&Url::new(&format!("?{query}"))).unwrap().groups(
                &site,
                &history,
                &Grid::new(&(100..110), 1, 110),
            );
            let found: Vec<_> =
                groups.iter().map(|group| format!("{}={}", group.name, group.total()[0])).collect();
            assert_eq!(found.join(" "), wanted, "{query}");
        }
    }
}
