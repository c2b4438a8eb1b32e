//! Durable facts about resources that have no field of their own in the state.
//!
//! `State` and `Record` are released types, and cannot grow. So each mark is stored among the stopped resources, under
//! a name that starts with a tab. No resource has such a name, so an earlier version keeps the mark and ignores it.

use coordinatool_ha_api::ids::{HostId, Identity, ResourceId};
use coordinatool_ha_model::state::Record;

use super::View;

const UNMOUNTED: &str = "unmounted";
const DROPPED_TARGET: &str = "dropped-target";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The resource has stopped running on a host during the maintenance of that host.
    Unmounted { host: HostId, identity: Identity },
    /// A manager has started with a configuration that lacks this target, and nobody has confirmed the change.
    DroppedTarget { name: ResourceId, identity: Identity },
}

impl Mark {
    pub(crate) fn stored_name(&self) -> ResourceId {
        match self {
            Self::Unmounted { host, identity } => format!("\t{UNMOUNTED}\t{host}\t{identity}").into(),
            Self::DroppedTarget { name, identity } => {
                format!("\t{DROPPED_TARGET}\t{name}\t{identity}").into()
            }
        }
    }

    fn parse(stored_name: &ResourceId) -> Option<Self> {
        let (kind, fields) = stored_name.as_str().strip_prefix('\t')?.split_once('\t')?;
        let (name, identity) = fields.split_once('\t')?;
        match kind {
            UNMOUNTED => Some(Self::Unmounted { host: name.into(), identity: identity.into() }),
            DROPPED_TARGET => Some(Self::DroppedTarget { name: name.into(), identity: identity.into() }),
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

impl View<'_> {
    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.state.stopped.iter().filter_map(Mark::parse)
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
        for (stored, mark) in [
            (
                "\tunmounted\th1\tzpool tank",
                Mark::Unmounted { host: "h1".into(), identity: "zpool tank".into() },
            ),
            (
                "\tdropped-target\tost0\ta\tb",
                Mark::DroppedTarget { name: "ost0".into(), identity: "a\tb".into() },
            ),
        ] {
            assert_eq!(mark.stored_name().as_str(), stored);
            assert_eq!(Mark::parse(&stored.into()), Some(mark));
        }
        assert_eq!(Mark::parse(&"unmounted".into()), None);
    }
}
