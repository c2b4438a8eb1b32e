//! The machine goes down. The agent says so, and stays until its manager has stopped what is here: then it starts nothing any
//! more, so that the manager need not see the machine without power before it starts the same elsewhere.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::ids::LinkId;
use coordinatool_ha_model::protocol::{FromAgent, SAYS_GOODBYE};

use super::event::Effect;
use super::machine::Agent;

/// How long it waits for a manager: a shutdown is not held up by one that is away.
const ALONE: Duration = Duration::from_secs(5);

/// How far it is.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// Its manager knows that nothing is started here any more.
    farewell: bool,
    /// Without a manager it ends then.
    until: Option<Mono>,
}

impl Agent {
    /// The machine is being shut down.
    pub(super) fn leave(&mut self) {
        self.departure.get_or_insert_with(Departure::default);
        if let Some(link) = self.obeyed {
            self.announce_departure(link);
        }
    }

    /// Tells the manager that it shall stop what is here.
    pub(super) fn announce_departure(&mut self, link: LinkId) {
        if self.departure.is_none() {
            return;
        }
        if self.sessions.get(&link).is_some_and(|session| session.version() >= SAYS_GOODBYE) {
            self.send(link, FromAgent::Leaving);
        } else {
            // It would not understand.
            self.out.push(Effect::Exit);
        }
    }

    /// The manager has stopped what is here.
    pub(super) fn released(&mut self, link: LinkId) {
        let idle = !self.is_changing_anything();
        let Some(departure) = self.departure.as_mut().filter(|_| self.obeyed == Some(link)) else { return };
        if idle {
            departure.farewell = true;
            self.send(link, FromAgent::Left);
            self.out.push(Effect::ReleaseWatchdog);
        } else {
            self.out.push(Effect::Exit);
        }
    }

    /// Ends when the manager has taken notice, or there is none.
    pub(super) fn depart(&mut self, now: Now) {
        let Some(departure) = &mut self.departure else { return };
        if self.obeyed.is_some() && !departure.farewell {
            departure.until = None;
            return;
        }
        let until = *departure.until.get_or_insert(now.mono + ALONE);
        if now.mono >= until || (departure.farewell && self.obeyed.is_none()) {
            self.out.push(Effect::Exit);
        }
    }

    /// When it ends without a manager.
    pub(super) fn departs_at(&self) -> Option<Mono> {
        self.departure.as_ref()?.until
    }
}
