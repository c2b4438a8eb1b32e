//! The figures of which a history is kept, and how they follow from metrics.

use std::collections::BTreeMap;

use crate::metrics::Sample;
use crate::units::Unit;

/// What a target is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    /// Management.
    Mgt,
    /// Metadata.
    Mdt,
    /// Objects.
    Ost,
}

/// How a figure follows from what was summed up under its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// How much it grows in a second.
    Rate,
    /// As it is.
    Value,
    /// How much `time` grows for each of `operations`.
    Latency,
    /// What is not left, as a part of all: `free` of `size`.
    Used(&'static str, &'static str),
}

/// One figure of a target.
#[derive(Debug, PartialEq, Eq)]
pub struct Figure {
    /// Its name in addresses and files.
    pub name: &'static str,
    /// For people.
    pub title: &'static str,
    /// What it counts.
    pub unit: Unit,
    kind: Kind,
}

const fn rate(name: &'static str, title: &'static str, unit: Unit) -> Figure {
    Figure { name, title, unit, kind: Kind::Rate }
}

const SPACE: Figure =
    Figure { name: "space", title: "Space used", unit: Unit::Share, kind: Kind::Used("available", "size") };
const INODES: Figure = Figure {
    name: "inodes",
    title: "Inodes used",
    unit: Unit::Share,
    kind: Kind::Used("free_inodes", "all_inodes"),
};
const EXPORTS: Figure =
    Figure { name: "exports", title: "Connections", unit: Unit::Count, kind: Kind::Value };

/// Those of an OST. A file of the history holds them in this order: new ones go to the end.
pub static OST: [Figure; 7] = [
    rate("read", "Read", Unit::BytesPerSecond),
    rate("write", "Written", Unit::BytesPerSecond),
    rate("reads", "Reads", Unit::PerSecond),
    rate("writes", "Writes", Unit::PerSecond),
    SPACE,
    INODES,
    EXPORTS,
];

/// Those of an MDT, and in part of an MGT.
pub static MDT: [Figure; 13] = [
    rate("operations", "Operations", Unit::PerSecond),
    Figure {
        name: "latency",
        title: "Mean time of an operation",
        unit: Unit::Microseconds,
        kind: Kind::Latency,
    },
    rate("open", "open", Unit::PerSecond),
    rate("close", "close", Unit::PerSecond),
    rate("getattr", "getattr", Unit::PerSecond),
    rate("setattr", "setattr", Unit::PerSecond),
    rate("mknod", "mknod", Unit::PerSecond),
    rate("mkdir", "mkdir", Unit::PerSecond),
    rate("unlink", "unlink", Unit::PerSecond),
    rate("rename", "rename", Unit::PerSecond),
    SPACE,
    INODES,
    EXPORTS,
];

impl Component {
    /// What a target is, by its name: `testfs0-OST0001`.
    pub fn of(target: &str) -> Option<Self> {
        let last = target.rsplit('-').next()?;
        [("OST", Self::Ost), ("MDT", Self::Mdt), ("MGS", Self::Mgt)]
            .into_iter()
            .find_map(|(prefix, component)| last.starts_with(prefix).then_some(component))
    }

    /// The figures that are kept.
    pub fn figures(self) -> &'static [Figure] {
        if self == Self::Ost { &OST } else { &MDT }
    }

    /// Where a figure stands among them.
    pub fn position(self, figure: &str) -> Option<usize> {
        self.figures().iter().position(|known| known.name == figure)
    }
}

/// What metrics say of a target, summed up by name.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Totals(BTreeMap<&'static str, f64>);

impl Totals {
    /// Takes a metric up.
    pub fn add(&mut self, sample: &Sample<'_>) {
        let name = match sample.name {
            "lustre_read_bytes_total" => "read",
            "lustre_write_bytes_total" => "write",
            "lustre_read_samples_total" => "reads",
            "lustre_write_samples_total" => "writes",
            "lustre_available_kilobytes" => "available",
            "lustre_capacity_kilobytes" => "size",
            "lustre_inodes_free" => "free_inodes",
            "lustre_inodes_maximum" => "all_inodes",
            "lustre_exports_total" => "exports",
            "lustre_stats_time_total" => "time",
            "lustre_stats_total" => {
                let operation = sample.label("operation").unwrap_or_default();
                if let Some(figure) = MDT.iter().find(|figure| figure.name == operation) {
                    *self.0.entry(figure.name).or_default() += sample.value;
                }
                "operations"
            }
            _ => return,
        };
        *self.0.entry(name).or_default() += sample.value;
    }

    fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    /// The figures of a component, since `before`, which was `seconds` ago. What cannot be said is no number: a counter that has
    /// shrunk began anew, with its target mounted elsewhere.
    pub fn figures(&self, component: Component, before: Option<&Self>, seconds: f64) -> Vec<f32> {
        let growth = |name: &str| {
            let grown = self.get(name)? - before?.get(name)?;
            (grown >= 0.0 && seconds > 0.0).then_some(grown)
        };
        let figure = |figure: &Figure| match figure.kind {
            Kind::Rate => Some(growth(figure.name)? / seconds),
            Kind::Value => self.get(figure.name),
            Kind::Latency => Some(growth("time")? / growth("operations").filter(|grown| *grown > 0.0)?),
            Kind::Used(free, size) => {
                let size = self.get(size).filter(|size| *size > 0.0)?;
                Some(1.0 - self.get(free)? / size)
            }
        };
        component.figures().iter().map(|one| figure(one).map_or(f32::NAN, |value| value as f32)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::samples;

    fn totals(text: &str) -> Totals {
        let mut totals = Totals::default();
        samples(text).for_each(|sample| totals.add(&sample));
        totals
    }

    #[test]
    fn rates_follow_from_two_readings() {
        let ost = |bytes: u32| {
            totals(&format!(
                "lustre_read_bytes_total{{target=\"a\"}} {bytes}\nlustre_available_kilobytes 25\nlustre_capacity_kilobytes 100\n"
            ))
        };
        let read = |now: u32, before: Option<u32>| {
            ost(now).figures(Component::Ost, before.map(ost).as_ref(), 10.0)[0]
        };
        assert_eq!(read(5000, Some(1000)), 400.0);
        assert!(read(5000, None).is_nan(), "the first time");
        assert!(read(10, Some(1000)).is_nan(), "it began anew");
        assert_eq!(ost(0).figures(Component::Ost, None, 0.0)[4], 0.75);
    }

    #[test]
    fn operations_of_an_mdt() {
        let mdt = |times: u32| {
            totals(&format!(
                "lustre_stats_total{{operation=\"open\"}} {}\nlustre_stats_total{{operation=\"sync\"}} {}\nlustre_stats_time_total{{operation=\"open\"}} {}\n",
                times * 10,
                times * 10,
                times * 3000
            ))
        };
        let figures = mdt(2).figures(Component::Mdt, Some(&mdt(1)), 10.0);
        assert_eq!(figures[..3], [2.0, 150.0, 1.0]);
        let idle = mdt(1).figures(Component::Mdt, Some(&mdt(1)), 10.0);
        assert!(idle[0] == 0.0 && idle[1].is_nan(), "{idle:?}");
    }
}
