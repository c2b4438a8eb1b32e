//! The state of the policy engines.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_policy_api::status::{RuleStatus, Status};
use coordinatool_policy_api::survey::usage::Usage;

use super::{ConnectionState, Site};

#[derive(Debug, Clone, Default)]
pub(crate) struct Engine {
    pub address: String,
    /// Identifies the group of engines that serve one file system. web.conf joins their addresses with `+`,
    /// and this is the first address.
    pub group: String,
    pub connection: ConnectionState,
    /// The last response. It is kept while the engine does not respond.
    pub status: Option<Arc<Status>>,
    pub usage: Option<Arc<Usage>>,
}

impl Engine {
    pub(crate) fn is_active(&self) -> bool {
        self.connection == ConnectionState::Responding && self.has_index()
    }

    pub(crate) fn fsname(&self) -> Option<&str> {
        Some(&self.status.as_ref()?.engine.fsname)
    }

    /// Returns a sort key. The active engine has the highest key. If none is active, the engine that was
    /// active last has it.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let last_active =
            self.status.as_ref().filter(|status| status.index.is_some()).map(|status| status.time);
        (self.is_active(), last_active, self.status.is_some())
    }

    fn has_index(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.index.is_some())
    }
}

impl Site {
    /// Returns the engine with the best data about a file system.
    pub(crate) fn engine_of(&self, fsname: &str) -> Option<&Engine> {
        self.engines
            .values()
            .filter(|engine| engine.fsname() == Some(fsname))
            .max_by_key(|engine| engine.rank())
    }

    pub(crate) fn rule_of(&self, fsname: &str, rule: &str) -> Option<&RuleStatus> {
        self.engine_of(fsname)?.status.as_ref()?.rules.iter().find(|known| known.name == rule)
    }

    /// Returns the engines by [`Engine::group`].
    pub(crate) fn engine_groups(&self) -> BTreeMap<&str, Vec<&Engine>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for engine in self.engines.values() {
            groups.entry(engine.group.as_str()).or_default().push(engine);
        }
        groups
    }
}
