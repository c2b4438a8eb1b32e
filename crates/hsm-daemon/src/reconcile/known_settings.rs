//! The MDTs' settings as they were last read, and the later events that show a reading to be outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use coordinatool_lustre::health::Health;
use coordinatool_lustre::tunables::{Control, MdtWarning, Tunables};

/// The maximum number of FID sequences whose latest request is remembered.
const MAX_SEQUENCES: usize = 1024;

/// The state of the daemon's copytool registration at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegistrationState {
    /// The daemon is registering. A renewal first removes the old registration.
    InProgress,
    /// The daemon is registered. The value is the time at which it registered, which distinguishes one
    /// registration from the next. The value is `None` if the registration was inherited from the previous
    /// process.
    Complete(Option<Instant>),
}

impl RegistrationState {
    pub(super) fn of(health: &Health) -> Self {
        if health.unregistered.is_some() { Self::InProgress } else { Self::Complete(health.registered_at) }
    }
}

#[derive(Debug, Default)]
pub(super) struct KnownSettings {
    tunables: Tunables,
    /// The MDTs that list no copytool. The value identifies the daemon's registration that the MDT has
    /// dropped.
    without_copytool: BTreeMap<String, RegistrationState>,
    /// The MDTs whose coordinator is not enabled, and when that was read.
    not_enabled: BTreeMap<String, Instant>,
    /// When the latest request of each FID sequence arrived. These times are kept only while `not_enabled` is
    /// not empty.
    last_requests: BTreeMap<u64, Instant>,
}

impl KnownSettings {
    pub(super) fn tunables(&self) -> &Tunables {
        &self.tunables
    }

    /// Records the settings that were read from the MDTs. Returns the warnings that are new. `before` and
    /// `after` are the states of the daemon's registration before and after the settings were read.
    pub(super) fn record(
        &mut self,
        found: &Tunables,
        before: RegistrationState,
        after: RegistrationState,
        now: Instant,
    ) -> Vec<MdtWarning> {
        let previous = self.tunables.clone();
        self.tunables.merge(found);
        let mut warnings = self.tunables.remarks(&previous);
        warnings.retain(|warning| !matches!(warning, MdtWarning::NoAgent(_)));

        // If the settings were read while the daemon renewed its registration, the MDT may have had neither
        // the old registration nor the new one.
        let was_registered_throughout = before == after && after != RegistrationState::InProgress;

        for (mdt, settings) in found.mdts() {
            match settings.agents {
                Some(0) if was_registered_throughout => {
                    if self.without_copytool.insert(mdt.clone(), after).is_none() {
                        warnings.push(MdtWarning::NoAgent(mdt.clone()));
                    }
                }
                Some(0) | None => {}
                Some(_) => drop(self.without_copytool.remove(mdt)),
            }

            match settings.control {
                None => {}
                Some(Control::Enabled) => drop(self.not_enabled.remove(mdt)),
                Some(_) => drop(self.not_enabled.insert(mdt.clone(), now)),
            }
        }

        if self.not_enabled.is_empty() {
            self.last_requests.clear();
        }
        warnings
    }

    /// Records that an MDT has sent a request for a file in this FID sequence.
    pub(super) fn record_request(&mut self, sequence: u64, now: Instant) {
        if self.not_enabled.is_empty() {
            return;
        }
        if self.last_requests.len() >= MAX_SEQUENCES {
            self.last_requests.clear();
        }
        self.last_requests.insert(sequence, now);
    }

    /// Returns the FID sequences of recent requests. [`Self::obstacles`] needs to know the MDT of each
    /// sequence.
    pub(super) fn sequences(&self) -> BTreeSet<u64> {
        self.last_requests.keys().copied().collect()
    }

    /// Returns whether an MDT has dropped this registration.
    pub(super) fn has_dropped(&self, registration: RegistrationState) -> bool {
        self.without_copytool.values().any(|dropped| *dropped == registration)
    }

    /// Returns the settings that keep an MDT from sending requests, except those that are known to have
    /// changed. `sent_by_mdt` is the number of unfinished requests from each MDT.
    pub(super) fn obstacles(
        &self,
        sent_by_mdt: &BTreeMap<u32, u64>,
        mdt_of_sequence: &BTreeMap<u64, u32>,
        registration: RegistrationState,
    ) -> Vec<MdtWarning> {
        let mut obstacles = self.tunables.obstacles(sent_by_mdt);
        obstacles.retain(|warning| match warning {
            MdtWarning::NoAgent(mdt) => self.without_copytool.get(mdt) == Some(&registration),
            // Only an enabled coordinator sends requests (Lustre mdt_coordinator.c `mdt_coordinator`).
            MdtWarning::NotEnabled(mdt, _) => {
                let last_request =
                    warning.mdt().and_then(|index| self.last_request_of(index, mdt_of_sequence));
                last_request <= self.not_enabled.get(mdt).copied()
            }
            _ => true,
        });
        obstacles
    }

    fn last_request_of(&self, mdt: u32, mdt_of_sequence: &BTreeMap<u64, u32>) -> Option<Instant> {
        let own =
            self.last_requests.iter().filter(|(sequence, _)| mdt_of_sequence.get(sequence) == Some(&mdt));
        own.map(|(_, at)| *at).max()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RegistrationState::{Complete, InProgress};
    use super::*;

    fn reading(line: &str) -> Tunables {
        let mut tunables = Tunables::default();
        assert!(tunables.line(line, "lus"));
        tunables
    }

    #[test]
    fn an_empty_list_of_copytools_counts_only_outside_a_renewal() {
        let now = Instant::now();
        let first = Complete(Some(now));
        let second = Complete(Some(now + Duration::from_secs(30)));
        let empty = reading("mdt.lus-MDT0000.hsm.agents=");
        let mut known = KnownSettings::default();
        let obstacles = |known: &KnownSettings, state| known.obstacles(&[].into(), &[].into(), state);

        for (before, after) in
            [(first, InProgress), (InProgress, InProgress), (InProgress, second), (first, second)]
        {
            assert_eq!(known.record(&empty, before, after, now), []);
            assert_eq!(obstacles(&known, second), []);
            assert!(!known.has_dropped(second));
        }

        let warning = [MdtWarning::NoAgent("lus-MDT0000".to_owned())];
        assert_eq!(known.record(&empty, first, first, now), warning);
        assert!(known.has_dropped(first));
        assert_eq!(obstacles(&known, first), warning);
        assert_eq!(obstacles(&known, second), []);
    }

    #[test]
    fn only_a_later_request_of_the_same_mdt_shows_that_its_coordinator_is_enabled() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let registered = Complete(None);
        let disabled = reading("mdt.lus-MDT0001.hsm_control=disabled");
        let mut known = KnownSettings::default();
        let is_disabled = |known: &KnownSettings| {
            !known.obstacles(&[].into(), &[(10, 0), (11, 1)].into(), registered).is_empty()
        };

        known.record(&disabled, registered, registered, at(0));
        known.record_request(10, at(1));
        assert!(is_disabled(&known));
        known.record_request(11, at(2));
        assert!(!is_disabled(&known));
        known.record(&disabled, registered, registered, at(3));
        assert!(is_disabled(&known));
    }
}
