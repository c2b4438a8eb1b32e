//! Decides which failures of a resource still count, and on which hosts they rule out another start.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_api::ocf::Recovery;
use coordinatool_ha_api::reasons::{Exhaustion, WaitReason};
use coordinatool_ha_api::status::Failure;
use coordinatool_ha_model::config::Group;

use super::View;

impl View<'_> {
    /// Returns true if a resource stays stopped because of a fatal error or too many failures.
    pub(crate) fn is_given_up(&self, now: Now, resource: &ResourceId) -> bool {
        self.given_up_until(now, resource).is_some()
    }

    /// Returns why a resource stays stopped ([`Self::is_given_up`]).
    pub(crate) fn why_given_up(&self, resource: &ResourceId) -> WaitReason {
        let resource = resource.clone();
        match self.disk_refusal(&resource) {
            Some(refusal) => {
                WaitReason::DiskInUse { resource, host: refusal.host.clone(), user: refusal.what.clone() }
            }
            None => WaitReason::GivenUp { resource },
        }
    }

    /// Returns the failures of a resource that still count. Soft failures expire after the configured window.
    pub(crate) fn counting_failures(
        &self,
        now: Now,
        resource: &ResourceId,
    ) -> impl Iterator<Item = &Failure> {
        let window =
            self.config.resources.get(resource).map(|resource| resource.failures.window).unwrap_or_default();
        let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
        self.state.failures.get(resource).into_iter().flatten().filter(move |failure| {
            failure.recovery != Recovery::Soft || now.wall.0.saturating_sub(failure.counts_from()) < window
        })
    }

    /// Returns how a resource's failures rule out a host, if they do.
    pub(crate) fn failure_limit_reached(
        &self,
        now: Now,
        resource: &ResourceId,
        host: &HostId,
    ) -> Option<Exhaustion> {
        let policy = self.config.resources.get(resource)?.failures;

        let mut soft_failures = 0;
        for failure in self.failures_to_run(now, resource) {
            match failure.recovery {
                Recovery::Fatal if failure.is_refused_start() => return Some(Exhaustion::BlockedByDisk),
                Recovery::Fatal => return Some(Exhaustion::ConfigurationError),
                Recovery::Hard if failure.host == *host => return Some(Exhaustion::CannotRun),
                Recovery::Soft if failure.host == *host => soft_failures += 1,
                Recovery::Hard | Recovery::Soft => {}
            }
        }

        if soft_failures > policy.retries { Some(Exhaustion::TooManyFailures) } else { None }
    }

    /// Returns the failures that still count, except failed stops. Those do not show where the resource can
    /// run.
    fn failures_to_run(&self, now: Now, resource: &ResourceId) -> impl Iterator<Item = &Failure> {
        self.counting_failures(now, resource).filter(|failure| !failure.is_stop())
    }

    /// Returns how many failures of a resource on a host still count.
    pub(crate) fn failures_on(&self, now: Now, resource: &ResourceId, host: &HostId) -> usize {
        self.counting_failures(now, resource).filter(|failure| failure.host == *host).count()
    }

    /// Returns true if a resource's failures rule out every host of its group. The resource is still retried.
    ///
    /// This is the rule for decisions: it sets the phase
    /// [`Failed`](coordinatool_ha_api::status::Phase::Failed), and releases the resources that wait for
    /// this one. It counts unavailable hosts too, on which the resource may never have been tried.
    /// [`Self::failure_on_available_hosts`] ignores those hosts, for the alert only.
    pub(crate) fn has_failed_everywhere(&self, now: Now, group: &Group, resource: &ResourceId) -> bool {
        self.state.failures.contains_key(resource) && self.has_failed_on_all(now, resource, group.hosts())
    }

    /// Like [`Self::has_failed_everywhere`], but ignores the hosts that are unavailable. Returns the first
    /// member of a group that has failed on all available hosts, with its last failure. This happens in a
    /// failover if the surviving host cannot start the group.
    ///
    /// It raises the alert for a failed group, but changes no decision and not the phase.
    pub(crate) fn failure_on_available_hosts(
        &self,
        now: Now,
        id: &GroupId,
    ) -> Option<(&ResourceId, &Failure)> {
        let group = self.config.groups.get(id)?;
        let available: Vec<&HostId> =
            group.hosts().filter(|host| self.check_available(group, host).is_ok()).collect();
        if available.is_empty() {
            return None;
        }

        for member in &group.members {
            let Some(last_failure) = self.counting_failures(now, member).last() else { continue };

            // The failures of a member still count after a retry has succeeded, so skip a member that is
            // running.
            let is_running = available.iter().any(|host| self.resources.is_running(member, host));
            if !is_running && self.has_failed_on_all(now, member, available.iter().copied()) {
                return Some((member, last_failure));
            }
        }
        None
    }

    fn has_failed_on_all<'h>(
        &self,
        now: Now,
        resource: &ResourceId,
        mut hosts: impl Iterator<Item = &'h HostId>,
    ) -> bool {
        hosts.all(|host| self.failure_limit_reached(now, resource, host).is_some())
    }

    /// Returns until when a resource stays stopped because it has a configuration error or has reached its
    /// failure `threshold`. That is when its oldest failure expires, or `Mono::MAX` if only `ctool ha clear`
    /// can end the wait.
    pub(crate) fn given_up_until(&self, now: Now, resource: &ResourceId) -> Option<Mono> {
        let policy = self.config.resources.get(resource)?.failures;

        let mut total = 0;
        let mut oldest_soft: Option<i64> = None;
        for failure in self.failures_to_run(now, resource) {
            total += 1;
            let at = failure.counts_from();
            match failure.recovery {
                Recovery::Fatal => return Some(Mono::MAX),
                Recovery::Hard => {}
                Recovery::Soft => oldest_soft = Some(oldest_soft.map_or(at, |oldest| oldest.min(at))),
            }
        }
        if policy.threshold.is_none_or(|threshold| total < threshold) {
            return None;
        }

        // Only soft failures expire.
        let Some(oldest) = oldest_soft else { return Some(Mono::MAX) };
        let age = Duration::from_nanos(u64::try_from(now.wall.0.saturating_sub(oldest)).unwrap_or(0));
        Some(now.mono + policy.window.saturating_sub(age) + Duration::from_millis(1))
    }

    /// Returns true if the failed members of a group are retried without operator action.
    pub(crate) fn is_retried(&self, now: Now, group: &Group) -> bool {
        !group.members.iter().any(|member| self.is_given_up(now, member))
    }
}
