//! A widget is an address: `/widget?figure=bandwidth&chart=area&by=server&only=scratch`. Here it becomes numbers.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::address::Address;
use crate::figures::{Combine, Figure, Kind, Tally};
use crate::history::{Grid, History};
use crate::site::Site;

/// The parameters that make a widget.
pub(crate) const PARAMETERS: &[&str] = &["figure", "chart", "by", "only"];

/// What can be chosen as `figure`: one, or some that belong together.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Figures {
    pub name: &'static str,
    pub title: &'static str,
    pub kind: Kind,
    columns: Range<usize>,
}

impl Figures {
    pub fn all() -> impl Iterator<Item = Self> {
        let sets = [
            Self { name: "bandwidth", title: "Bandwidth", kind: Kind::Ost, columns: 0..2 },
            Self { name: "each_operation", title: "Each operation", kind: Kind::Mdt, columns: 6..16 },
            Self { name: "hsm_queue", title: "HSM queue", kind: Kind::Hsm, columns: 0..2 },
        ];
        let single = |kind: Kind| {
            (0..).zip(kind.figures()).map(move |(at, one)| Self {
                name: one.name,
                title: one.title,
                kind,
                columns: at..at + 1,
            })
        };
        sets.into_iter().chain(Kind::ALL.into_iter().flat_map(single))
    }

    /// At least one; all have the same unit.
    pub fn each(&self) -> &'static [Figure] {
        &self.kind.figures()[self.columns.clone()]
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

/// Each with its name in addresses and for people. The first is the default.
pub(crate) const CHARTS: &[(&str, &str, Chart)] = &[
    ("line", "Lines", Chart::Line),
    ("area", "Stacked areas", Chart::Area),
    ("heat", "Heat-map over time", Chart::Heat),
    ("matrix", "Heat-map of means", Chart::Matrix),
    ("bars", "Bars of means", Chart::Bars),
    ("number", "Last value", Chart::Number),
];
pub(crate) const GROUPINGS: &[(&str, &str, Grouping)] = &[
    ("fs", "File system", Grouping::FileSystem),
    ("server", "Server", Grouping::Server),
    ("target", "Target", Grouping::Target),
    ("site", "All together", Grouping::Site),
];

/// A figure, a kind of chart and a grouping.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Widget {
    pub(crate) figures: Figures,
    pub(crate) chart: Chart,
    by: Grouping,
    /// A file system, server or target; empty for all.
    pub(crate) only: String,
}

/// The values of one file system, server or target.
#[derive(Debug)]
pub(crate) struct Group {
    pub name: String,
    /// For each figure, a value at each point of the grid.
    pub values: Vec<Vec<f32>>,
}

impl Group {
    /// All figures together, at each point.
    pub fn total(&self) -> Vec<f32> {
        (0..self.values[0].len())
            .map(|point| Combine::Sum.of(self.values.iter().map(|values| values[point])))
            .collect()
    }
}

impl Widget {
    /// That of an address.
    ///
    /// # Errors
    /// Says which parameter names nothing that there is.
    pub fn of(address: &Address) -> Result<Self, String> {
        fn choose<T>(
            address: &Address,
            parameter: &str,
            mut all: impl Iterator<Item = (&'static str, T)>,
        ) -> Result<T, String> {
            let wanted = address.get(parameter);
            let found = all.find(|(name, _)| wanted.is_empty() || *name == wanted);
            found.map(|(_, found)| found).ok_or_else(|| format!("{parameter}: there is no {wanted:?}"))
        }
        let figures = choose(address, "figure", Figures::all().map(|one| (one.name, one)))?;
        let chart = choose(address, "chart", CHARTS.iter().map(|one| (one.0, one.2)))?;
        let by = match (choose(address, "by", GROUPINGS.iter().map(|one| (one.0, one.2)))?, figures.kind) {
            // These have no parts.
            (Grouping::Server | Grouping::Target, Kind::Hsm) => Grouping::FileSystem,
            (Grouping::Target, Kind::Server) => Grouping::Server,
            (by, _) => by,
        };
        Ok(Self { figures, chart, by, only: address.get("only").to_owned() })
    }

    pub(crate) fn title(&self) -> String {
        let by = match self.by {
            Grouping::Server => " by server",
            Grouping::Target => " by target",
            Grouping::FileSystem | Grouping::Site => "",
        };
        format!("{}{by}", self.figures.title)
    }

    /// The page of a group, given its name.
    pub(crate) fn page(&self) -> &'static str {
        match self.by {
            _ if self.figures.kind == Kind::Hsm => "/hsm",
            Grouping::FileSystem => "/fs",
            Grouping::Server => "/server",
            Grouping::Target => "/target",
            Grouping::Site => "/",
        }
    }

    /// What has a history, each once for every file system that it belongs to: name, file system, server.
    fn subjects<'a>(&self, site: &'a Site) -> Vec<[&'a str; 3]> {
        let targets = site.targets.values();
        match self.figures.kind {
            Kind::Hsm => site.hsm().map(|(_, status)| [&status.fsname, &status.fsname, ""]).collect(),
            Kind::Server => {
                let serving = targets.map(|target| [&*target.server, &target.file_system, &target.server]);
                site.servers.keys().map(|name| [name, "", name]).chain(serving).collect()
            }
            kind => targets
                .filter(|target| target.kind == kind)
                .map(|target| [target.name(), &target.file_system, &target.server])
                .collect(),
        }
    }

    /// Its numbers, in the order of names. A target counts for the server that has it now.
    pub(crate) fn groups(&self, site: &Site, history: &History, grid: &Grid) -> Vec<Group> {
        let mut members = BTreeMap::<&str, Vec<&str>>::new();
        for subject @ [name, file_system, server] in self.subjects(site) {
            let group = match self.by {
                Grouping::FileSystem => file_system,
                Grouping::Server => server,
                Grouping::Target => name,
                Grouping::Site => "all",
            };
            if !group.is_empty() && (self.only.is_empty() || subject.contains(&&*self.only)) {
                members.entry(group).or_default().push(name);
            }
        }
        let figures = self.figures.each();
        let group = |(name, mut members): (&str, Vec<&str>)| {
            members.sort_unstable();
            members.dedup();
            let mut tallies = vec![vec![Tally::default(); grid.points]; figures.len()];
            for member in members {
                for (tallies, values) in tallies.iter_mut().zip(history.read(
                    self.figures.kind,
                    member,
                    self.figures.columns.clone(),
                    grid,
                )) {
                    tallies.iter_mut().zip(values).for_each(|(tally, value)| tally.add(value));
                }
            }
            let values = tallies
                .iter()
                .map(|tallies| tallies.iter().map(|tally| tally.get(figures[0].combine)).collect());
            Group { name: name.to_owned(), values: values.collect() }
        };
        members.into_iter().map(group).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::site::tests::hear;

    #[test]
    fn groupings() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(directory.path()).unwrap();
        let mut site = Site::default();
        hear(&mut site, "x", 1, 1, json!([{"name": "a-OST0000"}, {"name": "b-OST0000"}]));
        hear(&mut site, "y", 1, 1, json!([{"name": "a-OST0001"}]));
        let ost = Kind::Ost;
        let server = Kind::Server;
        for (kind, name, value) in [
            (ost, "a-OST0000", 1.0),
            (ost, "a-OST0001", 2.0),
            (ost, "b-OST0000", 6.0),
            (server, "x", 1.0),
            (server, "y", 3.0),
        ] {
            history.note(kind, name, 100, &kind.values(|_| Some(value))).unwrap();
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
            let groups = Widget::of(&Address::new(&format!("?{query}"))).unwrap().groups(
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
