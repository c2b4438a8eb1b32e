//! What people can have managers and daemons do, and the requests that this takes (`docs/api.md`).
//!
//! An order is an address: `/order?at=mgmt1:5126&on=group&name=ost0&do=move&value=oss2`.

use std::io;

use Scope::{
    Archive, Cluster, Command, Component, Daemon, Failed, FileSystem, Group, Host, Mover, Parameter, Request,
    Resource, Target,
};
use coordinatool_ha_model::status::Status;
use coordinatool_http_client::address::segment;
use serde_json::{Value, json};

use crate::address::Address;
use crate::auth::Role::{self, Administrator, Operator};
use crate::collect::Apis;
use crate::site::{Site, manager};

/// What an order is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Group,
    Resource,
    Host,
    Cluster,
    FileSystem,
    /// One of a file system: its `part`.
    Parameter,
    Target,
    /// Of the storage of a host. Its `part` is `PLUGIN/ID`.
    Component,
    /// All servers of a cluster.
    Site,
    /// One that has jobs, by its number.
    Command,
    Mover,
    Archive,
    /// The failed requests of a FID, or `all`.
    Failed,
    /// The requests of a FID.
    Request,
    Daemon,
}

impl Scope {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub fn is_ha(self) -> bool {
        !matches!(self, Mover | Archive | Failed | Request | Daemon)
    }
}

#[derive(Debug)]
pub struct Verb {
    scopes: &'static [Scope],
    /// As the API has it.
    pub name: &'static str,
    pub title: &'static str,
    pub needs: Role,
    pub meaning: &'static str,
}

const fn verb(
    scopes: &'static [Scope],
    name: &'static str,
    title: &'static str,
    needs: Role,
    meaning: &'static str,
) -> Verb {
    Verb { scopes, name, title, needs, meaning }
}

#[rustfmt::skip]
static VERBS: &[Verb] = &[
    verb(&[Group], "move", "Move", Operator, "Clients wait until it has recovered on the other host."),
    verb(&[Group, Resource], "start", "Start", Operator, "Starts it, with what it depends on."),
    verb(&[Group, Resource], "stop", "Stop", Operator, "It stays stopped, with what depends on it. Clients wait."),
    verb(&[Group], "manage", "Manage", Operator, "The manager keeps it running again."),
    verb(&[Group], "unmanage", "Unmanage", Operator, "The manager only watches it: it does not fail over."),
    verb(&[Host], "failback", "Fail back", Operator, "Brings the groups back whose home it is."),
    verb(&[Host], "deactivate", "Deactivate", Operator, "Moves everything off it, and keeps it free."),
    verb(&[Host], "leave", "Leave", Operator, "Stops everything there, also what has nowhere else to run."),
    verb(&[Host], "activate", "Activate", Operator, "It may run groups again."),
    verb(&[Group, Host, Cluster], "maintenance", "Maintenance", Operator, "The manager leaves it alone meanwhile."),
    verb(&[Group, Resource, Host, Cluster], "clear", "Clear failures", Operator, "What has failed is tried again."),
    verb(&[Host], "power", "Power", Administrator, "Through its fence devices."),
    verb(&[Host], "fence", "Fence", Administrator, "Cuts its power at once, and starts its groups elsewhere."),
    verb(&[Host], "reset", "Reset fencing", Administrator, "It may be fenced automatically again."),
    verb(&[Host], "confirm_off", "Confirm off", Administrator,
        "If it still runs, two servers mount one target, and that destroys it. Make sure with your own eyes."),
    verb(&[Cluster], "reload", "Reload", Administrator, "The manager reads its configuration again."),
    verb(&[Cluster], "takeover", "Take over", Administrator,
        "Agents then obey this manager alone. Make sure that the other one is gone."),
    verb(&[Cluster], "clear_events", "Clear events", Administrator, "`ha events` begins anew; the history stays."),
    verb(&[FileSystem], "create", "Create", Administrator,
        "Formats the devices of its file in ha.d, mounts them in order, and keeps them running."),
    verb(&[FileSystem], "extend", "Extend", Administrator, "Formats the devices of its new targets, and puts these into service."),
    verb(&[FileSystem], "start", "Start", Administrator, "Mounts all its targets, in order."),
    verb(&[FileSystem], "stop", "Stop", Administrator, "Drains HSM work, and unmounts all its targets, in order."),
    verb(&[FileSystem], "nids", "Change NIDs", Administrator,
        "Drains HSM work, stops it, gives it the NIDs that its file in ha.d has now, and starts it."),
    verb(&[Parameter], "set", "Set", Administrator, "The MGS keeps it, and hands it to servers and clients."),
    verb(&[Parameter], "unset", "Unset", Administrator, "The MGS no longer hands it out."),
    // Not `remove`: only a client can see that no file is left on it.
    verb(&[Target], "retire", "Retire", Administrator,
        "An OST gets no new objects. The rest is done on a client: its file system under Configure then shows the commands."),
    verb(&[Target], "check", "Check", Administrator, "Runs e2fsck on a target that is stopped."),
    verb(&[Component], "storage", "Change", Administrator,
        "Its plugin does this. Nobody else checks that it is safe for the targets on it."),
    verb(&[Scope::Site], "shutdown", "Shut down", Administrator, "Drains HSM work, stops everything, and shuts the servers down."),
    verb(&[Scope::Site], "start", "Start", Administrator, "Switches the servers on, and starts what the shutdown has stopped."),
    verb(&[Command], "pause", "Pause", Operator, "Steps that run go on to their end. No new one begins."),
    verb(&[Command], "resume", "Resume", Operator, "Steps begin again."),
    verb(&[Command], "cancel", "Cancel", Administrator, "Steps that run are killed. What is done stays done."),
    verb(&[Command], "retry", "Retry", Administrator, "What has failed, or was cancelled, is tried again."),
    verb(&[Mover], "drain", "Drain", Operator, "It finishes what it has, and gets nothing new."),
    verb(&[Mover], "undrain", "Undrain", Operator, "It gets requests again."),
    verb(&[Mover], "limit", "Limit", Operator, "It runs at most so many requests at once."),
    verb(&[Mover], "release", "Release", Operator, "Its quarantine ends now."),
    verb(&[Archive], "resume", "Resume", Operator, "Movers try to write to this archive again now."),
    verb(&[Failed], "retry", "Retry", Operator, "The MDT is asked again for what has failed."),
    verb(&[Failed], "forget", "Forget", Administrator, "What has failed leaves the list, and is not tried again."),
    verb(&[Request], "cancel", "Cancel", Operator, "All requests of this file end. Its readers get an error."),
    verb(&[Daemon], "lock", "Lock or unlock", Administrator, "While it is locked, no request is handed out."),
];

/// What a role can do with something.
pub fn verbs(scope: Scope, role: Role) -> impl Iterator<Item = &'static Verb> {
    VERBS.iter().filter(move |verb| verb.scopes.contains(&scope) && verb.needs <= role)
}

pub fn address(at: &str, scope: Scope, name: &str, verb: &str) -> Address {
    Address::new("/order").with("at", at).with("on", scope.name()).with("name", name).with("do", verb)
}

/// The order that a manager's alert advises, and who may give it.
pub fn of_command(at: &str, status: &Status, command: &str) -> Option<(Address, Role)> {
    if let Some((verb, name)) =
        command.strip_prefix("coordinatool-client fs ").and_then(|rest| rest.split_once(' '))
    {
        let verb = verbs(FileSystem, Administrator).find(|known| known.name == verb)?;
        return Some((address(at, FileSystem, name, verb.name), verb.needs));
    }
    let words: Vec<_> = command.strip_prefix("coordinatool-client ha ")?.split(' ').collect();
    let (verb, name, value) = match words[..] {
        [verb] => (verb, "", ""),
        [verb, name] => (verb, name, ""),
        [verb, name, "--force"] => (verb, name, "force"),
        [verb @ "power", value, name] | [verb @ "move", name, "--to", value] => (verb, name, value),
        _ => return None,
    };
    let scope = match name {
        "" => Cluster,
        _ if status.hosts.iter().any(|host| host.id.as_str() == name) => Host,
        _ if status.groups.iter().any(|group| group.id.as_str() == name) => Group,
        _ => Resource,
    };
    let verb = verbs(scope, Administrator).find(|known| known.name == verb.replace('-', "_"))?;
    Some((address(at, scope, name, verb.name).with("value", value), verb.needs))
}

/// What a plugin of a host can do to a component, which is named `PLUGIN/ID`.
fn actions<'a>(site: &'a Site, host: &str, part: &str) -> Option<&'a [String]> {
    let (server, _) = site.server(host)?;
    let (plugin, id) = part.split_once('/')?;
    let mut nodes = site.components().filter(|node| node.server == server && node.plugin() == Some(plugin));
    Some(&nodes.find(|node| node.component().id == id)?.component().actions)
}

#[derive(Debug)]
pub struct Order {
    /// The address of the manager or daemon.
    pub at: String,
    pub scope: Scope,
    pub name: String,
    /// Which part of that; mostly empty.
    pub part: String,
    pub verb: &'static Verb,
    pub value: String,
    /// The values that are offered, each with its title. The first is the default.
    pub choices: Vec<(String, String)>,
    /// Despite its [`Self::caution`].
    pub is_forced: bool,
    /// It [stops](Self::stops) although HSM work is not drained.
    pub is_urgent: bool,
    /// The name of the cluster or the file system.
    pub owner: String,
}

impl Order {
    /// `None` if there is no such verb, or its manager or daemon has never answered.
    pub fn of(address: &Address, site: &Site) -> Option<Self> {
        let [at, name] = ["at", "name"].map(|name| address.get(name).to_owned());
        let named = VERBS.iter().filter(|verb| verb.name == address.get("do"));
        let (verb, scope) = named
            .flat_map(|verb| verb.scopes.iter().map(move |scope| (verb, *scope)))
            .find(|(_, scope)| scope.name() == address.get("on"))?;
        let part = if matches!(scope, Parameter | Component) { address.get("part") } else { "" }.to_owned();
        let cluster = site.managers.get(&at).and_then(|manager| manager.status.as_ref());
        let owner =
            if scope.is_ha() { &cluster?.cluster } else { &site.daemons.get(&at)?.status.as_ref()?.fsname };
        // An address must not call the whole cluster by the name of something harmless.
        let name = if matches!(scope, Cluster | Scope::Site | Daemon) { owner.clone() } else { name };
        let choices = match verb.name {
            "move" => {
                let group = cluster?.groups.iter().find(|group| group.id.as_str() == name)?;
                let others = manager::hosts(group)
                    .filter(|host| group.location.as_ref().is_none_or(|now| now.as_str() != *host));
                std::iter::once(("", "To the best host")).chain(others.map(|host| (host, host))).collect()
            }
            "maintenance" => vec![
                ("3600", "1 hour"),
                ("14400", "4 hours"),
                ("86400", "1 day"),
                ("604800", "1 week"),
                ("0", "End it"),
            ],
            "fence" | "deactivate" => vec![("", "Unless something speaks against it"), ("force", "By force")],
            "nids" => vec![("", "Keep the configuration logs"), ("writeconf", "Write them anew (writeconf)")],
            "check" => vec![("", "Only look"), ("repair", "Repair")],
            "storage" => actions(site, &name, &part)?.iter().map(|action| (&**action, &**action)).collect(),
            "power" => vec![("status", "Only ask"), ("on", "On"), ("off", "Off")],
            "limit" => ["1", "2", "4", "8", "16", "32", "64", "none"].map(|most| (most, most)).into(),
            "lock" => vec![("locked", "Lock"), ("unlocked", "Unlock")],
            _ => Vec::new(),
        };
        let mut choices: Vec<(String, String)> =
            choices.into_iter().map(|(value, title)| (value.into(), title.into())).collect();
        let value = match address.get("value") {
            "" => choices.first().map(|(value, _)| value.clone()).unwrap_or_default(),
            value => value.to_owned(),
        };
        if !value.is_empty() && choices.iter().all(|(known, _)| *known != value) {
            choices.push((value.clone(), value.clone()));
        }
        let [is_forced, is_urgent] = ["force", "urgent"].map(|name| address.get(name) == "yes");
        Some(Self { at, scope, name, part, verb, value, choices, is_forced, is_urgent, owner: owner.clone() })
    }

    /// Whether it stops whole file systems.
    pub fn stops(&self) -> bool {
        matches!((self.scope, self.verb.name), (FileSystem, "stop" | "nids") | (Scope::Site, "shutdown"))
    }

    /// Whether whole file systems run when it is done.
    pub fn starts(&self) -> bool {
        matches!((self.scope, self.verb.name), (FileSystem | Scope::Site, "start" | "nids"))
    }

    /// When the manager takes it without force, for those that have other choices besides.
    pub fn caution(&self) -> Option<&'static str> {
        match (self.scope, self.verb.name) {
            _ if self.stops() => Some("Unless clients are mounted"),
            (Parameter, "set") => Some("If name and value are known"),
            _ => None,
        }
    }

    /// Whether its consequences stay the same while nothing happens. Those of `retire` tell how full an OST is.
    pub fn is_steady(&self) -> bool {
        self.verb.name != "retire"
    }

    /// The name that has to be typed, where much is at stake.
    pub fn to_type(&self) -> Option<&str> {
        let is_named = matches!(self.scope, Host | FileSystem | Parameter | Target | Component);
        (self.verb.needs == Administrator).then_some(if is_named { &self.name } else { &self.owner })
    }

    /// What it is about, for people.
    pub fn object(&self) -> String {
        match self.scope {
            Parameter => format!("{} of {}", self.part, self.name),
            Component => format!("{} on {}", self.part, self.name),
            Command => format!("command {}", self.name),
            _ => self.name.clone(),
        }
    }

    /// The page that shows what it is about.
    pub fn page(&self) -> Address {
        let configure = |path, name| Address::new(path).with("at", &self.at).with("name", name);
        match self.scope {
            Group | Resource | Host | Cluster => Address::new("/ha"),
            FileSystem => configure("/configure/fs", &*self.name),
            Parameter => configure("/configure/parameters", &self.name),
            Target => configure("/configure/fs", self.name.rsplit_once('-').map_or("", |(system, _)| system)),
            Component => Address::new("/storage"),
            Scope::Site => configure("/configure/servers", ""),
            Command => Address::of_command(&self.at, &self.name),
            Mover | Archive | Failed | Request | Daemon => Address::of("/hsm", &self.owner),
        }
    }

    /// The page that shows what comes of it, once the API has given this answer.
    pub fn page_after(&self, answer: &Value) -> Address {
        let has_jobs = matches!(self.scope, FileSystem | Parameter | Target | Component | Scope::Site);
        answer["command"]
            .as_u64()
            .filter(|_| has_jobs)
            .map_or_else(|| self.page(), |id| Address::of_command(&self.at, id))
    }

    /// Path and body. What is wrong with a value is for the API to say.
    fn request(&self, reason: &str) -> (String, Value) {
        let name = segment(&self.name);
        let value = &self.value;
        let place = match self.scope {
            Group => format!("ha/groups/{name}"),
            Host | Component => format!("ha/hosts/{name}"),
            Resource | Cluster => "ha".to_owned(),
            FileSystem | Parameter => format!("ha/file-systems/{name}"),
            Target => format!("ha/targets/{name}"),
            Scope::Site => "ha/site".to_owned(),
            Command => format!("ha/commands/{name}"),
            Mover => format!("hsm/movers/{name}"),
            Archive => format!("hsm/archives/{name}"),
            Failed => "hsm/dead-letters".to_owned(),
            Request | Daemon => "hsm".to_owned(),
        };
        let number = value.parse::<u64>().map_or_else(|_| json!(value), Value::from);
        let mut body = match (self.scope, self.verb.name) {
            (Resource, _) => json!({"target": self.name}),
            (Failed, _) if self.name == "all" => json!({"select": {"all": true}}),
            (Failed | Request, _) => json!({"select": {"fids": [self.name]}}),
            (Parameter, verb) => json!({"name": self.part, "value": (verb == "set").then_some(value)}),
            (Component, _) => {
                let (plugin, component) = self.part.split_once('/').unwrap_or_default();
                json!({"plugin": plugin, "component": component, "action": value})
            }
            (_, "nids") => json!({"writeconf": value == "writeconf"}),
            (_, "check") => json!({"repair": value == "repair"}),
            (_, "move") if !value.is_empty() => json!({"to": value}),
            (_, "maintenance") => json!({"seconds": number}),
            (_, "fence" | "deactivate") => json!({"force": value == "force"}),
            (_, "power") => json!({"action": value}),
            (_, "limit") => json!({"max": (value != "none").then_some(number)}),
            (_, "lock") => json!({"lock": value}),
            _ => Value::Null,
        };
        if self.caution().is_some() {
            body["force"] = self.is_forced.into();
        }
        if self.scope.is_ha() && !reason.is_empty() {
            body["reason"] = reason.into();
        }
        let verb = if self.scope == Parameter { "parameters" } else { self.verb.name };
        (format!("/api/v1/{place}/{verb}"), body)
    }

    /// What would follow, in the manager's words. Changes nothing.
    pub async fn consequences(&self, apis: &Apis, person: &str, reason: &str) -> io::Result<Vec<String>> {
        if !self.scope.is_ha() {
            return Ok(Vec::new());
        }
        let (path, mut body) = self.request(reason);
        body["dry_run"] = true.into();
        let answer =
            apis.connection(&self.at)?.post(&path, &body, person, self.to_type().unwrap_or("")).await?;
        let lines = ["warnings", "difference", "consequences"]
            .into_iter()
            .filter_map(|list| answer[list].as_array())
            .flatten();
        Ok(lines.filter_map(|line| Some(line.as_str()?.to_owned())).collect())
    }

    /// Gives it. Returns what the API answers.
    pub async fn give(&self, apis: &Apis, person: &str, typed: &str, reason: &str) -> io::Result<Value> {
        let (path, body) = self.request(reason);
        apis.connection(&self.at)?.post(&path, &body, person, typed).await
    }
}
