//! What a probe has found besides the state of its resource.
//!
//! The released type [`super::Finished`] can get no further field, so these facts are entries `KEY=VALUE` in its list
//! `unique`. An older manager takes them for the names of parameters that no resource has.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeFact {
    /// The kernel's number for the block device of a target.
    Device(String),
    /// The serial of the block device of a target.
    Serial(String),
    /// The block device of a target does not exist on the host.
    NoDevice,
    /// The mount point of a target does not exist on the host, and a start would not create it. Or another
    /// target is mounted there.
    NoMountpoint,
    /// The agent cannot write to its state directory, so it would refuse a start.
    UnwritableState,
}

impl ProbeFact {
    /// Returns the names of parameters and the facts in a list. It skips the unknown facts of a newer agent.
    pub fn split(entries: &[String]) -> (Vec<String>, Vec<Self>) {
        let (mut parameters, mut facts) = (Vec::new(), Vec::new());
        for entry in entries {
            match entry.split_once('=') {
                None => parameters.push(entry.clone()),
                Some(("device", "")) => facts.push(Self::NoDevice),
                Some(("device", number)) => facts.push(Self::Device(number.to_owned())),
                Some(("serial", serial)) => facts.push(Self::Serial(serial.to_owned())),
                Some(("mountpoint", "")) => facts.push(Self::NoMountpoint),
                Some(("state", "unwritable")) => facts.push(Self::UnwritableState),
                Some(_) => {}
            }
        }
        (parameters, facts)
    }
}

impl fmt::Display for ProbeFact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Device(number) => write!(f, "device={number}"),
            Self::Serial(serial) => write!(f, "serial={serial}"),
            Self::NoDevice => f.write_str("device="),
            Self::NoMountpoint => f.write_str("mountpoint="),
            Self::UnwritableState => f.write_str("state=unwritable"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_survive_beside_parameters_and_unknown_facts() {
        let facts = vec![
            ProbeFact::Device("8:16".to_owned()),
            ProbeFact::Serial("a=b".to_owned()),
            ProbeFact::NoDevice,
            ProbeFact::NoMountpoint,
            ProbeFact::UnwritableState,
        ];
        let mut entries = vec!["target".to_owned(), "color=red".to_owned()];
        entries.extend(facts.iter().map(ToString::to_string));
        assert_eq!(ProbeFact::split(&entries), (vec!["target".to_owned()], facts));
    }
}
