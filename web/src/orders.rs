//! What people can have managers and daemons do, and the requests that this takes (`docs/api.md`).
//!
//! An order is an address: `/order?at=mgmt1:5126&on=group&name=ost0&do=move&value=oss2`.

use std::io;

use Scope::{Archive, Cluster, Daemon, Failed, Group, Host, Mover, Request, Resource};
use coordinatool::client::ha::api::segment;
use coordinatool::ha::status::Status;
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
        matches!(self, Group | Resource | Host | Cluster)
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

#[derive(Debug)]
pub struct Order {
    /// The address of the manager or daemon.
    pub at: String,
    pub scope: Scope,
    pub name: String,
    pub verb: &'static Verb,
    pub value: String,
    /// The values that are offered, each with its title. The first is the default.
    pub choices: Vec<(String, String)>,
    /// The name of the cluster or the file system.
    pub owner: String,
}

impl Order {
    /// `None` if there is no such verb, or its manager or daemon has never answered.
    pub fn of(address: &Address, site: &Site) -> Option<Self> {
        let [at, name] = ["at", "name"].map(|name| address.get(name).to_owned());
        let verb = VERBS.iter().find(|verb| verb.name == address.get("do"))?;
        let scope = *verb.scopes.iter().find(|scope| scope.name() == address.get("on"))?;
        let cluster = site.managers.get(&at).and_then(|manager| manager.status.as_ref());
        let owner =
            if scope.is_ha() { &cluster?.cluster } else { &site.daemons.get(&at)?.status.as_ref()?.fsname };
        // An address must not call the whole cluster by the name of something harmless.
        let name = if matches!(scope, Cluster | Daemon) { owner.clone() } else { name };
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
        Some(Self { at, scope, name, verb, value, choices, owner: owner.clone() })
    }

    /// The name that has to be typed, where much is at stake.
    pub fn to_type(&self) -> Option<&str> {
        (self.verb.needs == Administrator).then_some(if self.scope == Host {
            &self.name
        } else {
            &self.owner
        })
    }

    /// The page that shows what comes of it.
    pub fn page(&self) -> Address {
        if self.scope.is_ha() { Address::new("/ha") } else { Address::of("/hsm", &self.owner) }
    }

    /// Path and body. What is wrong with a value is for the API to say.
    fn request(&self) -> (String, Value) {
        let (name, value) = (segment(&self.name), &self.value);
        let place = match self.scope {
            Group => format!("ha/groups/{name}"),
            Host => format!("ha/hosts/{name}"),
            Resource | Cluster => "ha".to_owned(),
            Mover => format!("hsm/movers/{name}"),
            Archive => format!("hsm/archives/{name}"),
            Failed => "hsm/dead-letters".to_owned(),
            Request | Daemon => "hsm".to_owned(),
        };
        let number = value.parse::<u64>().map_or_else(|_| json!(value), Value::from);
        let body = match (self.scope, self.verb.name) {
            (Resource, _) => json!({"target": self.name}),
            (Failed, _) if self.name == "all" => json!({"select": {"all": true}}),
            (Failed | Request, _) => json!({"select": {"fids": [self.name]}}),
            (_, "move") if !value.is_empty() => json!({"to": value}),
            (_, "maintenance") => json!({"seconds": number}),
            (_, "fence" | "deactivate") => json!({"force": value == "force"}),
            (_, "power") => json!({"action": value}),
            (_, "limit") => json!({"max": (value != "none").then_some(number)}),
            (_, "lock") => json!({"lock": value}),
            _ => Value::Null,
        };
        (format!("/api/v1/{place}/{}", self.verb.name), body)
    }

    /// What would follow, in the manager's words. Changes nothing.
    pub async fn consequences(&self, apis: &Apis, person: &str) -> io::Result<Vec<String>> {
        if !self.scope.is_ha() {
            return Ok(Vec::new());
        }
        let (path, mut body) = self.request();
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
        let (path, mut body) = self.request();
        if self.scope.is_ha() && !reason.is_empty() {
            body["reason"] = reason.into();
        }
        apis.connection(&self.at)?.post(&path, &body, person, typed).await
    }
}
