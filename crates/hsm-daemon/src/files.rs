//! File system queries on behalf of the core: file owners, data locations and space usage.

use std::io;
use std::sync::Arc;

use coordinatool_hsm_core::{Event, LocateRequest, Located, WantedAttributes};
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
    /// Starts the required threads, which pass their results to `send_event`. `monitors_space` enables
    /// monitoring of the file system's space usage.
    ///
    /// Without a mount, only the locator is started.
    pub fn start(
        mount: Option<CurrentMount>,
        locator: Option<LocatorSettings>,
        monitors_space: bool,
        send_event: impl Fn(Event) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let send_event: EventSink = Arc::new(send_event);

        let mut lookups = None;
        if let Some(mount) = mount.clone() {
            let send_event = Arc::clone(&send_event);
            lookups = Some(Lookups::start(mount, move |found| send_event(Event::LookedUp(found)))?);
        }

        // The thread that measures the space exits when `Files`, which owns this token, is dropped.
        let lifetime = Arc::new(());
        if monitors_space && let Some(mount) = mount.clone() {
            let send_event = Arc::clone(&send_event);
            let owner = Arc::downgrade(&lifetime);
            space::watch_while(
                mount,
                move || owner.strong_count() > 0,
                move |percent| send_event(Event::SpaceUsed(percent)),
            )?;
        }

        let locator = match locator {
            Some(settings) => {
                let send_event = Arc::clone(&send_event);
                Some(Locator::start(settings, mount, move |found| send_event(Event::Located(found)))?)
            }
            None => None,
        };
        Ok(Self { lookups, locator, send_event, _lifetime: lifetime })
    }
}

impl FileCalls for Files {
    fn look_up(&self, keys: Vec<RequestKey>, wanted: WantedAttributes) {
        match &self.lookups {
            Some(lookups) => lookups.look_up(keys, wanted),
            None => (self.send_event)(Event::LookedUp(keys.into_iter().map(|key| (key, None)).collect())),
        }
    }

    fn locate(&self, requests: Vec<LocateRequest>) {
        match &self.locator {
            Some(locator) => locator.locate(requests),
            None => {
                let failed = requests.into_iter().map(|request| (request.key, Located::Failed)).collect();
                (self.send_event)(Event::Located(failed));
            }
        }
    }
}
