//! File system queries on behalf of the core: file owners, data locations and space usage.

use std::io;
use std::sync::Arc;

use coordinatool_hsm_core::{Event, Located, Sought, Wanted};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_lustre::link::CurrentMount;

use super::attributes::Lookups;
use super::locator::Locator;
use super::locator::settings::LocatorSettings;
use super::shell::FileCalls;
use crate::space;

type EventSink = Arc<dyn Fn(Event) + Send + Sync>;

/// The background workers that query the file system.
pub struct Files {
    /// `None` when the daemon runs without Lustre.
    lookups: Option<Lookups>,
    locator: Option<Locator>,
    send_event: EventSink,
    /// The thread that measures the space usage exits after this is dropped.
    _lifetime: Arc<()>,
}

impl Files {
    /// Starts the required threads, which pass their results to `send_event`. `space` enables monitoring of
    /// the file system's space usage.
    pub fn start(
        mount: Option<CurrentMount>,
        locator: Option<LocatorSettings>,
        space: bool,
        send_event: impl Fn(Event) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let send_event: EventSink = Arc::new(send_event);
        let of = |event: fn(_) -> Event| {
            let send_event = Arc::clone(&send_event);
            move |found| send_event(event(found))
        };
        let lookups = mount.clone().map(|mount| Lookups::start(mount, of(Event::LookedUp))).transpose()?;
        let lifetime = Arc::new(());
        if let Some(mount) = mount.clone().filter(|_| space) {
            let send_event = Arc::clone(&send_event);
            let owner = Arc::downgrade(&lifetime);
            space::watch_while(
                mount,
                move || owner.strong_count() > 0,
                move |percent| send_event(Event::SpaceUsed(percent)),
            )?;
        }
        let found = Arc::clone(&send_event);
        let locator = locator
            .map(|settings| Locator::start(settings, mount, move |located| found(Event::Located(located))))
            .transpose()?;
        Ok(Self { lookups, locator, send_event, _lifetime: lifetime })
    }
}

impl FileCalls for Files {
    fn look_up(&self, keys: Vec<RequestKey>, wanted: Wanted) {
        match &self.lookups {
            Some(lookups) => lookups.look_up(keys, wanted),
            None => (self.send_event)(Event::LookedUp(keys.into_iter().map(|key| (key, None)).collect())),
        }
    }

    fn locate(&self, sought: Vec<Sought>) {
        match &self.locator {
            Some(locator) => locator.locate(sought),
            None => {
                let failed = sought.into_iter().map(|sought| (sought.key, Located::Failed)).collect();
                (self.send_event)(Event::Located(failed));
            }
        }
    }
}
