//! Processes that the configuration has no more, since their level, command or group has changed. Other resources go on
//! running then; these are stopped, before anything else happens to their group.

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::Action;

use super::knowledge::{KnownState, Subject, SubjectId};
use super::machine::Engine;

fn is_root(subject: &Subject) -> bool {
    group_of(&subject.spec) == Some(subject.spec.id.as_str())
}

impl Engine {
    pub(super) fn find_retired_processes(&mut self) {
        // A root with another level `stop` is the same root.
        let goes_on = |subject: &Subject| {
            subject.current || (is_root(subject) && self.current.contains_key(&subject.spec.id))
        };
        let retired = self
            .subjects
            .iter()
            .filter(|(_, subject)| group_of(&subject.spec).is_some() && !goes_on(subject));
        self.retired = retired.map(|(id, _)| *id).collect();
    }

    /// Those that are not known to be stopped on a host.
    fn retired_on(&self, host: &HostId) -> impl Iterator<Item = &Subject> {
        let all = self.retired.iter().filter_map(|id| self.subjects.get(id));
        all.filter(move |subject| {
            subject.on.get(host).is_some_and(|known| !known.is_stopped() || !known.is_quiet())
        })
    }

    /// The first of a group's.
    pub(super) fn retired_of(&self, group: &str, host: &HostId) -> Option<&Subject> {
        self.retired_on(host).find(|subject| group_of(&subject.spec) == Some(group) && !is_root(subject))
    }

    /// An agent knows a process by its name: it would take the old one for the new.
    pub(super) fn has_retired_namesake(&self, subject: &Subject, host: &HostId) -> bool {
        subject.current && self.retired_on(host).any(|other| other.spec.id == subject.spec.id)
    }

    pub(super) fn stop_retired_processes(&mut self, now: Now) {
        let mut due: Vec<(SubjectId, HostId)> = Vec::new();
        for (id, subject) in self.retired.iter().filter_map(|id| self.subjects.get_key_value(id)) {
            let group = group_of(&subject.spec).unwrap_or_default();
            let is_ours =
                self.acts() && self.config.groups.get(group).is_none_or(|group| self.is_managed(&group.id));
            for (host, known) in subject.on.iter().filter(|(host, _)| is_ours && !self.in_maintenance(host)) {
                let is_active = known.state != KnownState::Unknown && !known.is_stopped();
                let pauses = known.stop_refused.as_ref().is_some_and(|refused| now.mono < refused.again);
                let is_next = !is_root(subject) || self.retired_of(group, host).is_none();
                if is_active && is_next && known.is_quiet() && known.failed_stops < 2 && !pauses {
                    due.push((*id, host.clone()));
                }
            }
        }
        for (id, host) in due {
            self.order(now, id, &host, Action::Stop);
        }
    }
}
