//! Resolves the names of users, groups and NIDs. A lookup can block for a long time, so callers get
//! only cached names, and background threads fill the cache.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use parking_lot::Mutex;

use super::{Actor, ActorKind};
use crate::files;
use crate::site::Site;
use crate::time::{HOUR, now};

const MAX_CACHED_NAMES: usize = 20_000;
const MAX_QUEUED_LOOKUPS: usize = 1000;
const NAME_LIFETIME_SECONDS: u64 = HOUR;
const RETRY_SECONDS: u64 = 300;

/// The default value resolves no names.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names {
    /// Each kind has its own thread, so that a DNS outage does not delay user names.
    users: Option<Resolver>,
    groups: Option<Resolver>,
    clients: Option<Resolver>,
}

impl Names {
    pub(crate) fn start(reverse_dns: bool) -> io::Result<Self> {
        Ok(Self {
            users: Some(Resolver::start(user_name)?),
            groups: Some(Resolver::start(group_name)?),
            clients: Some(Resolver::start(move |nid| host_name(nid, reverse_dns))?),
        })
    }

    /// Returns the cached name at once. Queues a lookup if the name is missing or has expired.
    pub(crate) fn get(&self, actor: &Actor) -> Option<String> {
        self.resolver(actor.kind)?.get(&actor.id, now())
    }

    /// Returns text like `anna (1041)`, or only the id if it has no name.
    pub(crate) fn label(&self, actor: &Actor) -> String {
        self.get(actor).map_or_else(|| actor.id.clone(), |name| format!("{name} ({})", actor.id))
    }

    /// Like [`Self::label`], for a group.
    pub(crate) fn group_label(&self, gid: u32) -> String {
        let id = gid.to_string();
        match self.groups.as_ref().and_then(|groups| groups.get(&id, now())) {
            Some(name) => format!("{name} ({id})"),
            None => id,
        }
    }

    /// Returns the lowest id whose cached name is `name`.
    pub(crate) fn id_of(&self, kind: ActorKind, name: &str) -> Option<String> {
        let cache = self.resolver(kind)?.cache.lock();
        cache.iter().filter(|(_, entry)| entry.name.as_deref() == Some(name)).map(|(id, _)| id).min().cloned()
    }

    fn resolver(&self, kind: ActorKind) -> Option<&Resolver> {
        match kind {
            ActorKind::Job => None,
            ActorKind::User => self.users.as_ref(),
            ActorKind::Client => self.clients.as_ref(),
        }
    }
}

/// Starts the lookups for the busiest users and clients, so that their names are cached before a page needs
/// them.
pub(crate) fn prefetch(site: &Site) {
    for actor in site.current_actors(ActorKind::User).chain(site.current_actors(ActorKind::Client)) {
        site.names.get(&actor);
    }
}

#[derive(Debug, Default)]
struct Entry {
    name: Option<String>,
    expires: u64,
}

#[derive(Debug, Clone)]
struct Resolver {
    cache: Arc<Mutex<HashMap<String, Entry>>>,
    queue: SyncSender<String>,
}

impl Resolver {
    fn start(look_up: impl Fn(&str) -> Option<String> + Send + 'static) -> io::Result<Self> {
        let (queue, queued) = sync_channel(MAX_QUEUED_LOOKUPS);
        let resolver = Self { cache: Arc::default(), queue };
        let cache = resolver.cache.clone();
        std::thread::Builder::new().name("names".into()).spawn(move || {
            for id in queued {
                // A failed lookup keeps the previous name.
                if let Some(name) = look_up(&id)
                    && let Some(entry) = cache.lock().get_mut(&id)
                {
                    *entry = Entry { name: Some(name), expires: now() + NAME_LIFETIME_SECONDS };
                }
            }
        })?;
        Ok(resolver)
    }

    fn get(&self, id: &str, now: u64) -> Option<String> {
        let mut cache = self.cache.lock();
        if cache.get(id).is_none_or(|entry| entry.expires <= now)
            && self.queue.try_send(id.to_owned()).is_ok()
        {
            if cache.len() >= MAX_CACHED_NAMES {
                cache.clear();
            }
            cache.entry(id.to_owned()).or_default().expires = now + RETRY_SECONDS;
        }
        cache.get(id)?.name.clone()
    }
}

fn user_name(uid: &str) -> Option<String> {
    Some(nix::unistd::User::from_uid(uid.parse::<u32>().ok()?.into()).ok()??.name)
}

fn group_name(gid: &str) -> Option<String> {
    Some(nix::unistd::Group::from_gid(gid.parse::<u32>().ok()?.into()).ok()??.name)
}

fn host_name(nid: &str, reverse_dns: bool) -> Option<String> {
    // NIDs such as `0@lo` and `17@kfi` have no IP address.
    let address = nid.split_once('@')?.0.parse().ok()?;
    if reverse_dns {
        return dns_lookup::lookup_addr(&address).ok();
    }
    name_in_hosts(&files::read(Path::new("/etc/hosts")).ok()?, address).map(str::to_owned)
}

fn name_in_hosts(hosts: &str, address: IpAddr) -> Option<&str> {
    hosts.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        words.next().filter(|word| word.parse() == Ok(address))?;
        words.next()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn a_blocked_lookup_blocks_no_caller_and_is_not_repeated() {
        let (answer, answers) = channel();
        let resolver = Resolver::start(move |_| answers.recv().ok()).unwrap();
        for id in 0..5 * MAX_QUEUED_LOOKUPS {
            assert_eq!(resolver.get(&(id / 2).to_string(), 0), None);
        }
        assert!(resolver.cache.lock().len() <= MAX_QUEUED_LOOKUPS + 1);
        for (id, name) in [("0", "root"), ("1", "anna")] {
            answer.send(name.to_owned()).unwrap();
            assert_eq!(harness::poll(harness::wait_limit(), || resolver.get(id, 0)).unwrap(), name);
        }
    }

    #[test]
    fn the_cache_is_bounded_and_failures_are_retried() {
        let (queue, queued) = sync_channel(1);
        let resolver = Resolver { cache: Arc::default(), queue };
        let is_queued =
            |id: usize, now| resolver.get(&id.to_string(), now).is_none() && queued.try_recv().is_ok();
        assert_eq!([0, 1, RETRY_SECONDS].map(|now| is_queued(0, now)), [true, false, true]);
        assert!((1..=MAX_CACHED_NAMES).all(|id| is_queued(id, 0)));
        assert!(resolver.cache.lock().len() <= MAX_CACHED_NAMES);
    }

    #[test]
    fn hosts_files() {
        let hosts = "#10.0.0.1 old\n10.0.0.11 n11\n10.0.0.1\tn1 alias\r\nfd00:0::2 n2#rack 3\n";
        for (address, name) in [("10.0.0.1", Some("n1")), ("fd00::2", Some("n2")), ("10.0.0.3", None)] {
            assert_eq!(name_in_hosts(hosts, address.parse().unwrap()), name);
        }
    }
}
