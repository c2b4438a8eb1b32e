//! Orderly host shutdown. The agent announces the shutdown and keeps running until the manager has stopped
//! the local resources. The agent starts nothing after that, so the manager can start the resources elsewhere
//! without proof that the host is off.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::LinkId;
use coordinatool_ha_model::protocol::{FromAgent, SAYS_GOODBYE};

use super::event::Effect;
use super::machine::Agent;

/// How long the agent waits for a manager during a shutdown. An absent manager must not block the shutdown.
const SHUTDOWN_MANAGER_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of a host shutdown.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// The agent has confirmed to the manager that it will not start any more resources.
    confirmed: bool,
    /// The time at which the agent exits at the latest. It is `None` while a manager is connected and the
    /// agent has not sent its confirmation.
    until: Option<Mono>,
}

impl Agent {
    /// Handles the start of a host shutdown.
    pub(super) fn begin_shutdown(&mut self) {
        self.shutdown.get_or_insert_with(Shutdown::default);
        if let Some(link) = self.active_link {
            self.announce_shutdown(link);
        }
    }

    /// Requests that the manager stop the local resources, if the host is shutting down.
    pub(super) fn announce_shutdown(&mut self, link: LinkId) {
        if self.shutdown.is_none() {
            return;
        }
        if self.sessions.get(&link).is_some_and(|session| session.version() >= SAYS_GOODBYE) {
            self.send(link, FromAgent::Leaving);
        } else {
            // The connected manager uses a protocol version that has no shutdown messages.
            self.effects.push(Effect::Exit);
        }
    }

    /// Handles the manager's message that it has stopped the local resources.
    pub(super) fn resources_stopped(&mut self, link: LinkId) {
        if self.active_link != Some(link) {
            return;
        }
        let is_changing = self.is_changing_anything();
        let Some(shutdown) = &mut self.shutdown else { return };

        // The manager accepts the confirmation in place of a proof that the host is off. So the confirmation
        // must not be sent while a start or stop is unfinished.
        if is_changing {
            self.effects.push(Effect::Exit);
            return;
        }

        shutdown.confirmed = true;
        self.send(link, FromAgent::Left);
        self.effects.push(Effect::ReleaseWatchdog);
    }

    /// Exits once the manager has disconnected after the agent's confirmation. Also exits if no manager has
    /// connected in time, or if the manager has not disconnected in time.
    pub(super) fn exit_if_due(&mut self, now: Now) {
        let Some(shutdown) = &mut self.shutdown else { return };
        if self.active_link.is_some() && !shutdown.confirmed {
            shutdown.until = None;
            return;
        }
        let until = *shutdown.until.get_or_insert(now.mono + SHUTDOWN_MANAGER_TIMEOUT);
        if now.mono >= until || (shutdown.confirmed && self.active_link.is_none()) {
            self.effects.push(Effect::Exit);
        }
    }

    /// Returns the deadline at which the agent exits during a shutdown, if one is set.
    pub(super) fn exit_deadline(&self) -> Option<Mono> {
        self.shutdown.as_ref()?.until
    }
}
