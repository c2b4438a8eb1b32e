//! Durable facts about resources that have no field of their own in the state.
//!
//! `State` and `Record` are released types, and cannot grow. So each mark is stored among the stopped resources, under
//! a name that starts with a tab. No resource has such a name, so an earlier version keeps the mark and ignores it.

use coordinatool_base::time::Wall;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_model::state::{Record, State};

use super::View;
use crate::engine::unconfigured_targets::{Evidence, UnconfiguredTarget};
use crate::engine::unintended_stops::StopDoubt;

const UNMOUNTED: &str = "unmounted";
const DROPPED_TARGET: &str = "dropped-target";
const EARLIER_STOP: &str = "earlier-stop";
const UNCONFIGURED: &str = "unconfigured";
const START_MISSED: &str = "start-missed";
const FOUND_MOUNTED: &str = "found-mounted";
const REGISTERED: &str = "registered";
const ERASED: &str = "erased";
const MOUNTED: &str = "mounted";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The resource has stopped running on a host during the maintenance of that host.
    Unmounted { host: HostId, resource: ResourceId },
    /// The configuration has lost this target, and nobody has confirmed that.
    DroppedTarget(ResourceId),
    /// The resource was stopped before its name left the configuration, and no probe has found it since its return.
    EarlierStop(ResourceId),
    /// Lustre has shown a target that the configuration lacks.
    Unconfigured(UnconfiguredTarget),
    /// The latest stop of this target may no longer be wanted.
    UnintendedStop { target: ResourceId, doubt: StopDoubt },
}

impl Mark {
    pub(crate) fn stored_name(&self) -> ResourceId {
        match self {
            Self::Unmounted { host, resource } => format!("\t{UNMOUNTED}\t{host}\t{resource}").into(),
            Self::DroppedTarget(target) => format!("\t{DROPPED_TARGET}\t{target}").into(),
            Self::EarlierStop(resource) => format!("\t{EARLIER_STOP}\t{resource}").into(),
            Self::UnintendedStop { target, doubt } => match doubt {
                StopDoubt::StartMissed => format!("\t{START_MISSED}\t{target}").into(),
                StopDoubt::FoundMounted => format!("\t{FOUND_MOUNTED}\t{target}").into(),
            },
            Self::Unconfigured(UnconfiguredTarget { name, evidence, since }) => {
                let evidence = match evidence {
                    Evidence::Registered => REGISTERED.to_owned(),
                    Evidence::Erased => ERASED.to_owned(),
                    Evidence::Mounted(host) => format!("{MOUNTED}\t{host}"),
                };
                format!("\t{UNCONFIGURED}\t{name}\t{}\t{evidence}", since.0).into()
            }
        }
    }

    fn parse(stored_name: &ResourceId) -> Option<Self> {
        let fields: Vec<_> = stored_name.as_str().strip_prefix('\t')?.split('\t').collect();
        match fields[..] {
            [UNMOUNTED, host, resource] => {
                Some(Self::Unmounted { host: host.into(), resource: resource.into() })
            }
            [DROPPED_TARGET, target] => Some(Self::DroppedTarget(target.into())),
            [EARLIER_STOP, resource] => Some(Self::EarlierStop(resource.into())),
            [START_MISSED, target] => Some(StopDoubt::StartMissed.mark(&target.into())),
            [FOUND_MOUNTED, target] => Some(StopDoubt::FoundMounted.mark(&target.into())),
            [UNCONFIGURED, name, since, ref evidence @ ..] => {
                let evidence = match *evidence {
                    [REGISTERED] => Evidence::Registered,
                    [ERASED] => Evidence::Erased,
                    [MOUNTED, host] => Evidence::Mounted(host.into()),
                    _ => return None,
                };
                let since = Wall(since.parse().ok()?);
                Some(Self::Unconfigured(UnconfiguredTarget { name: name.to_owned(), evidence, since }))
            }
            _ => None,
        }
    }

    pub(crate) fn addition(&self) -> Record {
        Record::ResourceStopped { resource: self.stored_name(), stopped: true }
    }

    pub(crate) fn removal(&self) -> Record {
        Record::ResourceStopped { resource: self.stored_name(), stopped: false }
    }
}

/// Returns the resources that have a stop of their own, including those that are no longer configured.
pub(crate) fn stopped_names(state: &State) -> impl Iterator<Item = ResourceId> {
    let groups = state.groups.iter().filter(|(_, flags)| flags.stopped);
    let members = state.stopped.iter().filter(|name| !name.as_str().starts_with('\t'));
    groups.map(|(root, _)| root.as_str().into()).chain(members.cloned())
}

impl View<'_> {
    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.state.stopped.iter().filter_map(Mark::parse)
    }

    pub(crate) fn stopped_names(&self) -> impl Iterator<Item = ResourceId> {
        stopped_names(self.state)
    }

    /// Returns the resources that have [`Mark::Unmounted`] for a host.
    pub(crate) fn unmounted_on(&self, host: &HostId) -> impl Iterator<Item = ResourceId> {
        self.marks().filter_map(move |mark| match mark {
            Mark::Unmounted { host: marked, resource } if marked == *host => Some(resource),
            _ => None,
        })
    }

    /// Returns the targets that have [`Mark::DroppedTarget`].
    pub(crate) fn dropped_targets(&self) -> impl Iterator<Item = ResourceId> {
        self.marks().filter_map(|mark| match mark {
            Mark::DroppedTarget(target) => Some(target),
            _ => None,
        })
    }

    pub(crate) fn unconfigured_targets(&self) -> impl Iterator<Item = UnconfiguredTarget> {
        self.marks().filter_map(|mark| match mark {
            Mark::Unconfigured(target) => Some(target),
            _ => None,
        })
    }

    pub(crate) fn has_mark(&self, mark: &Mark) -> bool {
        self.state.stopped.contains(&mark.stored_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_marks_stay_readable() {
        let unconfigured = |evidence| {
            Mark::Unconfigured(UnconfiguredTarget { name: "a-OST0000".into(), evidence, since: Wall(7) })
        };
        for (stored, mark) in [
            ("\tunmounted\th1\ttank", Mark::Unmounted { host: "h1".into(), resource: "tank".into() }),
            ("\tdropped-target\tost0", Mark::DroppedTarget("ost0".into())),
            ("\tstart-missed\tost0", StopDoubt::StartMissed.mark(&"ost0".into())),
            ("\tfound-mounted\tost0", StopDoubt::FoundMounted.mark(&"ost0".into())),
            ("\tearlier-stop\tost0", Mark::EarlierStop("ost0".into())),
            ("\tunconfigured\ta-OST0000\t7\tregistered", unconfigured(Evidence::Registered)),
            ("\tunconfigured\ta-OST0000\t7\terased", unconfigured(Evidence::Erased)),
            ("\tunconfigured\ta-OST0000\t7\tmounted\th1", unconfigured(Evidence::Mounted("h1".into()))),
        ] {
            assert_eq!(mark.stored_name().as_str(), stored);
            assert_eq!(Mark::parse(&stored.into()), Some(mark));
        }
        assert_eq!(Mark::parse(&"unmounted".into()), None);
    }
}
