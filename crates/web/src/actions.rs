//! The actions that users can run on managers and daemons, and their API requests (`docs/reference/api.md`).
//!
//! A URL describes an action completely: `/order?at=mgmt1:5126&on=group&name=ost0&do=move&value=oss2`.

use std::io;

use ActionScope::{
    Archive, Cluster, Command, Component, Daemon, Deleted, Failed, FileSystem, Group, Host, Mover, Parameter,
    Policy, Request, Resource, Rule, Target,
};
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_http_client::address::segment;
use coordinatool_policy_api::status::RuleStatus;
use serde_json::{Value, json};

use crate::auth::Role::{self, Administrator, Operator};
use crate::collect::Apis;
use crate::disk_choice::DiskChoice;
use crate::site::daemon::HsmFile;
use crate::site::{Site, manager};
use crate::url::Url;
use crate::{rule_preview, undelete};

/// The type of object that an action applies to. The lowercase variant name is the `on` parameter of the URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActionScope {
    Group,
    Resource,
    Host,
    Cluster,
    FileSystem,
    /// A file system parameter. The action's `item` is the parameter name.
    Parameter,
    Target,
    /// A storage component of a host. The action's `item` is `PLUGIN_PREFIX/ID`.
    Component,
    /// All servers of a cluster.
    Site,
    /// A manager command that runs as jobs, identified by its id.
    Command,
    Mover,
    Archive,
    /// The failed requests of one FID, or all failed requests if the name is `all`.
    Failed,
    /// The requests of one FID.
    Request,
    Daemon,
    /// The policy engine of a file system.
    Policy,
    /// A rule of a policy engine.
    Rule,
    /// The deleted files at or below a path.
    Deleted,
}

impl ActionScope {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn is_ha(self) -> bool {
        !matches!(self, Mover | Archive | Failed | Request | Daemon | Policy | Rule | Deleted)
    }
}

#[derive(Debug)]
pub(crate) struct Verb {
    scopes: &'static [ActionScope],
    /// The verb's name in the API.
    pub name: &'static str,
    pub title: &'static str,
    pub required_role: Role,
    pub description: &'static str,
}

const fn verb(
    scopes: &'static [ActionScope],
    name: &'static str,
    title: &'static str,
    required_role: Role,
    description: &'static str,
) -> Verb {
    Verb { scopes, name, title, required_role, description }
}

#[rustfmt::skip]
static VERBS: &[Verb] = &[
    verb(&[Group], "move", "Move", Operator,
        "Moves the group to another host. Clients block until its targets have recovered there."),
    verb(&[Group, Resource], "start", "Start", Operator,
        "Starts this group or resource, together with its dependencies."),
    verb(&[Group, Resource], "stop", "Stop", Operator,
        "Stops this group or resource and its dependents, and keeps them stopped. Clients block in the \
         meantime."),
    verb(&[Group], "manage", "Manage", Operator,
        "The manager resumes control of the group and keeps it running."),
    verb(&[Group], "unmanage", "Unmanage", Operator,
        "The manager only monitors the group and does not fail it over."),
    verb(&[Host], "failback", "Fail back", Operator,
        "Moves all groups that normally run on this host back to it."),
    verb(&[Host], "deactivate", "Deactivate", Operator,
        "Moves all groups off this host and starts no new ones on it."),
    verb(&[Host], "leave", "Leave", Operator,
        "Stops all groups on this host, including those that cannot run on any other host."),
    verb(&[Host], "activate", "Activate", Operator,
        "Allows this host to run groups again."),
    verb(&[Group, Host, Cluster], "maintenance", "Maintenance", Operator,
        "The manager takes no automatic action on this group, host or cluster during the maintenance \
         period."),
    verb(&[Group, Resource, Host, Cluster], "clear", "Clear failures", Operator,
        "Clears the recorded failures, so that the manager retries the failed resources."),
    verb(&[Host], "power", "Power", Administrator,
        "Queries or switches the host's power through its fence devices."),
    verb(&[Host], "fence", "Fence", Administrator,
        "Powers the host off immediately and starts its groups on other hosts."),
    verb(&[Host], "reset", "Reset fencing", Administrator,
        "Allows automatic fencing of this host again."),
    verb(&[Host], "confirm_off", "Confirm powered off", Administrator,
        "Tells the manager that this host is powered off. If it is still running, two servers will mount \
         the same target and corrupt it. Check the host in person first."),
    verb(&[Cluster], "reload", "Reload", Administrator,
        "The manager reloads its configuration."),
    verb(&[Cluster], "takeover", "Take over", Administrator,
        "Agents then accept operations only from this manager. Make sure that the other manager is no \
         longer running."),
    verb(&[Cluster], "clear_events", "Clear events", Administrator,
        "Empties the list shown by `ctool ha events`. The history is kept."),
    verb(&[FileSystem], "create", "Create", Administrator,
        "Formats the devices of the new file system, mounts the targets in order and keeps them running."),
    verb(&[FileSystem], "extend", "Extend", Administrator,
        "Formats the devices of the file system's new targets and puts those targets into service."),
    verb(&[FileSystem], "start", "Start", Administrator,
        "Mounts all targets of the file system in order."),
    verb(&[FileSystem], "stop", "Stop", Administrator,
        "Drains HSM requests, then unmounts all targets of the file system in order."),
    verb(&[FileSystem], "nids", "Change NIDs", Administrator,
        "Drains HSM requests, stops the file system, applies the NIDs that are configured in ha.d, and \
         starts the file system again."),
    verb(&[Parameter], "set", "Set", Administrator,
        "Stores the parameter on the MGS, which distributes it to servers and clients."),
    verb(&[Parameter], "unset", "Unset", Administrator,
        "Removes the parameter from the MGS, which then no longer distributes it."),
    // The web UI cannot also remove the OST, because only a Lustre client can verify that no files remain on
    // it.
    verb(&[Target], "retire", "Retire", Administrator,
        "Stops creating new objects on this OST. You must then run the remaining steps on a Lustre client. \
         For the commands, open Configure and select the file system."),
    verb(&[Target], "check", "Check", Administrator,
        "Runs e2fsck on a stopped target."),
    verb(&[Component], "storage", "Change", Administrator,
        "Runs an action of the storage plugin. Only the plugin checks whether this is safe for the \
         targets on the component."),
    verb(&[ActionScope::Site], "shutdown", "Shut down", Administrator,
        "Drains HSM requests, stops all resources and shuts down the servers."),
    verb(&[ActionScope::Site], "start", "Start", Administrator,
        "Powers on the servers and starts the resources that the shutdown stopped."),
    verb(&[Command], "pause", "Pause", Operator,
        "Lets the running steps finish and starts no new ones."),
    verb(&[Command], "resume", "Resume", Operator,
        "Continues the paused command with its remaining steps."),
    verb(&[Command], "cancel", "Cancel", Administrator,
        "Kills the running steps. Completed steps are not rolled back."),
    verb(&[Command], "retry", "Retry", Administrator,
        "Runs the failed or cancelled jobs again."),
    verb(&[Mover], "drain", "Drain", Operator,
        "The mover finishes its running requests and receives no new ones."),
    verb(&[Mover], "undrain", "Undrain", Operator,
        "The mover receives requests again."),
    verb(&[Mover], "limit", "Limit", Operator,
        "Limits the number of requests that the mover runs at the same time."),
    verb(&[Mover], "release", "Unquarantine", Operator,
        "Ends the mover's quarantine immediately."),
    verb(&[Archive], "resume", "Resume", Operator,
        "Resumes the paused archive, so that movers try to write to it again immediately."),
    verb(&[Failed], "retry", "Retry", Operator,
        "Resubmits the failed requests to the MDT."),
    verb(&[Failed], "forget", "Forget", Administrator,
        "Removes the failed requests from the list without retrying them."),
    verb(&[Request], "cancel", "Cancel", Operator,
        "Cancels all requests for this file. Processes that are waiting to read it get an error."),
    verb(&[Daemon], "lock", "Lock or unlock", Administrator,
        "While the daemon is locked, it dispatches no requests."),
    verb(&[Daemon], "switchover", "Switch over", Operator,
        "Makes a standby the active daemon. The current daemon becomes a standby, and running copies \
         continue."),
    verb(&[Policy], "pause", "Pause all rules", Operator,
        "No rule starts further actions. Started actions finish, and the index stays current."),
    verb(&[Policy], "resume", "Resume all rules", Operator,
        "The rules run again, except those that were paused individually."),
    verb(&[Policy], "scan", "Scan", Operator,
        "Reads every directory to refresh the index. This loads the MDTs, and can take hours."),
    verb(&[Rule], "run", "Run", Operator,
        "Runs the rule now, and retries the files that failed earlier. In dry-run mode, the rule only \
         counts files."),
    verb(&[Rule], "pause", "Pause", Operator,
        "The rule starts no further actions. Started actions finish."),
    verb(&[Rule], "resume", "Resume", Operator,
        "The paused rule runs again."),
    verb(&[Rule], "enable", "Enable", Administrator,
        "Ends dry-run mode. From its next run, the rule really deletes what it selects: whole files, their \
         data on the OSTs, or their archive copies. Use Preview first to see which files match."),
    verb(&[Rule], "disable", "Disable", Operator,
        "Puts the rule back into dry-run mode, in which it only counts files."),
    verb(&[Deleted], "undelete", "Undelete", Administrator,
        "Brings back the newest deleted version of this path and of each path below it. No existing file is \
         replaced."),
];

/// Returns the verbs that `role` may use on objects of `scope`.
pub(crate) fn verbs(scope: ActionScope, role: Role) -> impl Iterator<Item = &'static Verb> {
    VERBS.iter().filter(move |verb| verb.scopes.contains(&scope) && verb.required_role <= role)
}

pub(crate) fn url(at: &str, scope: ActionScope, name: &str, verb: &str) -> Url {
    Url::new("/order").with("at", at).with("on", scope.name()).with("name", name).with("do", verb)
}

/// Returns the URL of the action that is equivalent to a command that the manager at `address` has suggested,
/// and the role that it requires. Returns `None` if the web UI has no such action.
pub(crate) fn equivalent_of(
    address: &str,
    status: &DetailedStatus,
    command: &SuggestedCommand,
) -> Option<(Url, Role)> {
    use SuggestedCommand::*;

    let on_host = |host: &HostId, verb| url(address, Host, host.as_str(), verb);
    let on_file_system = |name: &str, verb| url(address, FileSystem, name, verb);
    let on_cluster = |verb| url(address, Cluster, "", verb);
    let action = match command {
        Activate { host } => on_host(host, "activate"),
        Fence { host, force: false } => on_host(host, "fence"),
        Fence { host, force: true } => on_host(host, "fence").with("value", "force"),
        ConfirmOff { host } => on_host(host, "confirm_off"),
        Reset { host } => on_host(host, "reset"),
        PowerOn { host } => on_host(host, "power").with("value", "on"),
        PowerStatus { host } => on_host(host, "power").with("value", "status"),
        Clear { target } => url(address, scope_of(status, target), target, "clear"),
        Move { group, to } => url(address, Group, group.as_str(), "move").with("value", to),
        Takeover => on_cluster("takeover"),
        Reload => on_cluster("reload"),
        CreateFileSystem { file_system } => on_file_system(file_system, "create"),
        ExtendFileSystem { file_system } => on_file_system(file_system, "extend"),
        ChangeNids { file_system } => on_file_system(file_system, "nids"),
        _ => return None,
    };

    let (verb, _) = verb_in_url(&action)?;
    Some((action, verb.required_role))
}

/// Returns the type of the cluster's object `name`. A name that is neither a host nor a group is taken to be
/// a resource.
fn scope_of(status: &DetailedStatus, name: &str) -> ActionScope {
    if status.hosts.iter().any(|host| host.id.as_str() == name) {
        Host
    } else if status.groups.iter().any(|group| group.id.as_str() == name) {
        Group
    } else {
        Resource
    }
}

/// Returns the actions that a plugin on `host` offers for the component `part`, given as `PLUGIN_PREFIX/ID`.
fn plugin_actions<'a>(site: &'a Site, host: &str, part: &str) -> Option<&'a [String]> {
    let (server, _) = site.server(host)?;
    let (plugin, id) = part.split_once('/')?;
    let mut nodes = site.components().filter(|node| node.server == server && node.plugin() == Some(plugin));
    Some(&nodes.find(|node| node.component().id == id)?.component().actions)
}

/// Returns the verb and the scope that the URL parameters `do` and `on` name, if they can be combined.
fn verb_in_url(url: &Url) -> Option<(&'static Verb, ActionScope)> {
    VERBS.iter().filter(|verb| verb.name == url.get("do")).find_map(|verb| {
        let scope = verb.scopes.iter().find(|scope| scope.name() == url.get("on"))?;
        Some((verb, *scope))
    })
}

/// A value that the user can choose for an action.
#[derive(Debug)]
pub(crate) struct Choice {
    pub value: String,
    pub label: String,
}

impl Choice {
    fn new(value: &str, label: &str) -> Self {
        Self { value: value.to_owned(), label: label.to_owned() }
    }

    /// Returns a choice whose label is its value.
    fn plain(value: &str) -> Self {
        Self::new(value, value)
    }
}

/// Returns the choices of a verb that do not depend on the state of the site.
fn fixed_choices(verb: &Verb) -> Vec<Choice> {
    let choices: &[(&str, &str)] = match verb.name {
        "maintenance" => &[
            ("3600", "1 hour"),
            ("14400", "4 hours"),
            ("86400", "1 day"),
            ("604800", "1 week"),
            ("0", "End maintenance"),
        ],
        "fence" | "deactivate" => &[("", "Only if the safety checks pass"), ("force", "Force")],
        "nids" => &[
            ("", "Keep the configuration logs"),
            ("writeconf", "Regenerate the configuration logs (writeconf)"),
        ],
        "check" => &[("", "Check only"), ("repair", "Repair")],
        "power" => &[("status", "Query status"), ("on", "On"), ("off", "Off")],
        "lock" => &[("locked", "Lock"), ("unlocked", "Unlock")],
        "undelete" => undelete::PERIODS,
        "limit" => return ["1", "2", "4", "8", "16", "32", "64", "none"].map(Choice::plain).into(),
        _ => &[],
    };
    choices.iter().map(|(value, label)| Choice::new(value, label)).collect()
}

/// Returns the hosts to which a group can move, or `None` if the cluster has no such group.
fn move_choices(site: &Site, manager_address: &str, group: &str) -> Option<Vec<Choice>> {
    let cluster = site.managers.get(manager_address)?.status.as_ref()?;
    let group = cluster.groups.iter().find(|known| known.id.as_str() == group)?;
    let current_host = group.location.as_ref().map(HostId::as_str);

    let mut choices = vec![Choice::new("", "Best available host")];
    choices.extend(manager::hosts(group).filter(|host| Some(*host) != current_host).map(Choice::plain));
    Some(choices)
}

/// Returns the standbys that can replace the daemon at the address `at`, or `None` if it has never responded.
fn switchover_choices(site: &Site, at: &str) -> Option<Vec<Choice>> {
    let status = site.daemons.get(at)?.status.as_ref()?;
    let standbys = status.failover.iter().flat_map(|group| group.standbys());

    let mut choices = vec![Choice::new("", "Any healthy standby")];
    choices.extend(standbys.filter(|standby| standby.healthy).map(|standby| Choice::plain(&standby.name)));
    Some(choices)
}

/// Returns the value in the URL, or else that of the first choice. It is empty if there is neither.
fn chosen_value(url: &Url, choices: &[Choice]) -> String {
    url.get_or("value", choices.first().map_or("", |default| &default.value)).to_owned()
}

/// Returns the name of the cluster or file system that the service at `address` is responsible for.
fn name_of_system_at<'a>(site: &'a Site, address: &str, scope: ActionScope) -> Option<&'a str> {
    Some(match scope {
        Policy | Rule | Deleted => &site.engines.get(address)?.status.as_ref()?.engine.fsname,
        _ if scope.is_ha() => &site.managers.get(address)?.status.as_ref()?.cluster,
        _ => &site.daemons.get(address)?.status.as_ref()?.fsname,
    })
}

fn find_rule<'a>(site: &'a Site, engine_address: &str, name: &str) -> Option<&'a RuleStatus> {
    site.engines.get(engine_address)?.status.as_ref()?.rules.iter().find(|rule| rule.name == name)
}

#[derive(Debug)]
pub(crate) struct Action {
    /// The address of the manager or daemon.
    pub address: String,
    pub scope: ActionScope,
    pub name: String,
    /// The parameter name or storage component. Empty for all other scopes.
    pub item: String,
    pub verb: &'static Verb,
    pub value: String,
    /// The selectable values. The first is the default.
    pub choices: Vec<Choice>,
    /// The user has chosen to skip the check that [`Self::forceable_check`] describes.
    pub is_forced: bool,
    /// The user has chosen to [stop](Self::stops_file_systems) the file system even if HSM requests are still
    /// running.
    pub skips_hsm_drain: bool,
    /// The name of the cluster (HA actions) or of the file system (HSM actions).
    pub system_name: String,
    /// The disks of a new file system. `None` if `create` uses an existing draft, and for other verbs.
    pub disks: Option<Vec<DiskChoice>>,
    /// Present if the scope is a rule.
    rule: Option<RuleStatus>,
}

impl Action {
    /// Parses an action from its URL. Returns `None` if the verb is unknown, if its service has never
    /// responded, or if the rule, the group to move or the storage component does not exist.
    ///
    /// The caller checks the user's role, and the service checks the value.
    pub(crate) fn from_url(url: &Url, site: &Site) -> Option<Self> {
        let (verb, scope) = verb_in_url(url)?;
        let address = url.get("at");
        let system_name = name_of_system_at(site, address, scope)?;

        // Ignore the name in the URL for site-wide actions, so that a crafted link cannot disguise one as an
        // action on a harmless object.
        let is_site_wide = matches!(scope, Cluster | ActionScope::Site | Daemon | Policy);
        let name = if is_site_wide { system_name } else { url.get("name") };
        let item = if matches!(scope, Parameter | Component) { url.get("part") } else { "" };
        let rule = if scope == Rule { Some(find_rule(site, address, name)?.clone()) } else { None };

        let mut choices = match verb.name {
            "move" => move_choices(site, address, name)?,
            "switchover" => switchover_choices(site, address)?,
            "storage" => {
                plugin_actions(site, name, item)?.iter().map(|action| Choice::plain(action)).collect()
            }
            _ => fixed_choices(verb),
        };
        let value = chosen_value(url, &choices);
        // A link can have a value that is not offered. The confirmation page must show what will be sent.
        if !value.is_empty() && choices.iter().all(|choice| choice.value != value) {
            choices.push(Choice::plain(&value));
        }

        // Only the form for a new file system sets `disks`.
        let has_disks = verb.name == "create" && !url.get("disks").is_empty();
        Some(Self {
            address: address.to_owned(),
            scope,
            name: name.to_owned(),
            item: item.to_owned(),
            verb,
            value,
            choices,
            is_forced: url.get("force") == "yes",
            skips_hsm_drain: url.get("urgent") == "yes",
            system_name: system_name.to_owned(),
            disks: if has_disks { Some(DiskChoice::all_in(url)) } else { None },
            rule,
        })
    }

    pub(crate) fn stops_file_systems(&self) -> bool {
        matches!(
            (self.scope, self.verb.name),
            (FileSystem, "stop" | "nids") | (ActionScope::Site, "shutdown")
        )
    }

    /// Returns whether the action ends by starting entire file systems.
    pub(crate) fn starts_file_systems(&self) -> bool {
        matches!((self.scope, self.verb.name), (FileSystem | ActionScope::Site, "start" | "nids"))
    }

    /// If the user can choose Force to skip a check of the manager, returns the label of the option that
    /// keeps the check. For `fence` and `deactivate`, the action's `value` holds this choice instead.
    pub(crate) fn forceable_check(&self) -> Option<&'static str> {
        match (self.scope, self.verb.name) {
            _ if self.stops_file_systems() => Some("Only if no clients are mounted"),
            (Parameter, "set") => Some("Only if the name and value are valid"),
            _ => None,
        }
    }

    /// Returns whether the preview stays the same as long as the cluster state does. The preview of `retire`
    /// does not, because it includes the OST's space usage.
    pub(crate) fn has_stable_preview(&self) -> bool {
        self.verb.name != "retire"
    }

    /// Returns the name that the user must type to confirm a dangerous action, or `None` if no typed
    /// confirmation is needed.
    pub(crate) fn confirmation_name(&self) -> Option<&str> {
        if self.verb.required_role != Administrator {
            return None;
        }
        match self.scope {
            Host | FileSystem | Parameter | Target | Component | Rule => Some(&self.name),
            _ => Some(&self.system_name),
        }
    }

    /// Returns a description of the affected object, for display.
    pub(crate) fn object(&self) -> String {
        match self.scope {
            Parameter => format!("{} of {}", self.item, self.name),
            Component => format!("{} on {}", self.item, self.name),
            Command => format!("command {}", self.name),
            Policy => format!("policy of {}", self.system_name),
            Rule => format!("rule {} of {}", self.name, self.system_name),
            Deleted => format!("{} in {}", self.name, self.system_name),
            _ => self.name.clone(),
        }
    }

    /// Returns the file whose HSM requests the action applies to, or `None` if the action is not for a single
    /// file.
    pub(crate) fn file(&self) -> Option<HsmFile> {
        if !matches!(self.scope, Failed | Request) {
            return None;
        }
        Some(HsmFile::new(&self.system_name, self.name.parse().ok()?))
    }

    /// Returns the URL of the page that shows the affected object.
    pub(crate) fn page(&self) -> Url {
        let configure = |path, name| Url::new(path).with("at", &self.address).with("name", name);
        match self.scope {
            Group | Resource | Host | Cluster => Url::new("/ha"),
            FileSystem => configure("/configure/fs", &*self.name),
            Parameter => configure("/configure/parameters", &self.name),
            Target => configure("/configure/fs", self.name.rsplit_once('-').map_or("", |(system, _)| system)),
            Component => Url::new("/storage"),
            ActionScope::Site => configure("/configure/servers", ""),
            Command => Url::of_command(&self.address, &self.name),
            Mover | Archive | Failed | Request | Daemon => Url::of("/hsm", &self.system_name),
            Policy | Rule | Deleted => Url::of("/data", &self.system_name),
        }
    }

    /// Returns the URL to redirect to after the API has accepted the action: the command's page if it runs as
    /// jobs, otherwise the object's page.
    pub(crate) fn page_after(&self, response: &Value) -> Url {
        let has_jobs = matches!(self.scope, FileSystem | Parameter | Target | Component | ActionScope::Site);
        match response["command"].as_u64() {
            Some(id) if has_jobs => Url::of_command(&self.address, id),
            _ => self.page(),
        }
    }

    /// Returns the path of the API request.
    fn api_path(&self) -> String {
        let name = segment(&self.name);
        let object = match self.scope {
            Group => format!("ha/groups/{name}"),
            Host | Component => format!("ha/hosts/{name}"),
            Resource | Cluster => "ha".to_owned(),
            FileSystem | Parameter => format!("ha/file-systems/{name}"),
            Target => format!("ha/targets/{name}"),
            ActionScope::Site => "ha/site".to_owned(),
            Command => format!("ha/commands/{name}"),
            Mover => format!("hsm/movers/{name}"),
            Archive => format!("hsm/archives/{name}"),
            Failed => "hsm/dead-letters".to_owned(),
            Request | Daemon => "hsm".to_owned(),
            Policy | Deleted => "policy".to_owned(),
            Rule => format!("policy/rules/{name}"),
        };

        // `set` and `unset` share one route. The body tells them apart.
        let verb = if self.scope == Parameter { "parameters" } else { self.verb.name };
        format!("/api/v1/{object}/{verb}")
    }

    /// Returns the body of the API request.
    fn api_body(&self, reason: &str) -> Value {
        let mut body = self.api_arguments();
        if self.forceable_check().is_some() {
            body["force"] = self.is_forced.into();
        }
        if self.scope.is_ha() && !reason.is_empty() {
            body["reason"] = reason.into();
        }
        body
    }

    /// Returns the fields of the request body that are specific to the verb, or null if there are none.
    fn api_arguments(&self) -> Value {
        let value = &self.value;
        // Validating the value is left to the API, so a value that is not a number is sent as text.
        let number = value.parse::<u64>().map_or_else(|_| json!(value), Value::from);

        match (self.scope, self.verb.name) {
            // These scopes have no object in the path, so the body names it.
            (Deleted, _) if value == undelete::ANY_TIME => json!({"path": self.name}),
            (Deleted, _) => json!({"path": self.name, "since_seconds": number}),
            (Resource, _) => json!({"target": self.name}),
            (Failed, _) if self.name == "all" => json!({"select": {"all": true}}),
            (Failed | Request, _) => json!({"select": {"fids": [self.name]}}),
            (Parameter, "set") => json!({"name": self.item, "value": value}),
            // A parameter has only the verbs `set` and `unset`, so this is `unset`.
            (Parameter, _) => json!({"name": self.item, "value": null}),
            (Component, _) => {
                let (plugin, component) = self.item.split_once('/').unwrap_or_default();
                json!({"plugin": plugin, "component": component, "action": value})
            }

            // Without disks, the manager uses the draft in its configuration.
            (_, "create") if self.disks.is_some() => json!({"disks": self.disks}),
            // The engine rejects the request if the rule no longer has this definition.
            (Rule, "enable") => json!({"definition": self.rule.as_ref().map(|rule| &rule.state.definition)}),
            (_, "nids") => json!({"writeconf": value == "writeconf"}),
            (_, "check") => json!({"repair": value == "repair"}),
            // Without a destination, the service chooses one.
            (_, "move" | "switchover") if !value.is_empty() => json!({"to": value}),
            (_, "maintenance") => json!({"seconds": number}),
            (_, "fence" | "deactivate") => json!({"force": value == "force"}),
            (_, "power") => json!({"action": value}),
            (_, "limit") if value == "none" => json!({"max": null}),
            (_, "limit") => json!({"max": number}),
            (_, "lock") => json!({"lock": value}),
            _ => Value::Null,
        }
    }

    /// Returns the rule if the action enables one.
    pub(crate) fn rule_to_enable(&self) -> Option<&RuleStatus> {
        if self.verb.name == "enable" { self.rule.as_ref() } else { None }
    }

    /// Describes what the action would do, without changing anything. The list is empty for most actions on
    /// daemons and policy engines, because only HA managers and the undelete offer a dry run.
    pub(crate) async fn consequences(
        &self,
        apis: &Apis,
        user: &str,
        reason: &str,
    ) -> io::Result<Vec<String>> {
        if let Some(rule) = self.rule_to_enable() {
            Ok(rule_preview::effects(rule))
        } else if self.scope == Deleted {
            Ok(undelete::dry_run_effects(&serde_json::from_value(self.dry_run(apis, user, reason).await?)?))
        } else if self.scope.is_ha() {
            self.dry_run_at_manager(apis, user, reason).await
        } else {
            Ok(Vec::new())
        }
    }

    async fn dry_run(&self, apis: &Apis, user: &str, reason: &str) -> io::Result<Value> {
        let mut body = self.api_body(reason);
        body["dry_run"] = true.into();
        let confirmation = self.confirmation_name().unwrap_or("");
        apis.connection(&self.address)?.post(&self.api_path(), &body, user, confirmation).await
    }

    async fn dry_run_at_manager(&self, apis: &Apis, user: &str, reason: &str) -> io::Result<Vec<String>> {
        let response = self.dry_run(apis, user, reason).await?;
        let mut lines = Vec::new();
        for field in ["warnings", "difference", "consequences"] {
            let Some(list) = response[field].as_array() else { continue };
            lines.extend(list.iter().filter_map(Value::as_str).map(str::to_owned));
        }
        Ok(lines)
    }

    /// Sends the action to the manager or daemon and returns the API response.
    pub(crate) async fn submit(
        &self,
        apis: &Apis,
        user: &str,
        typed: &str,
        reason: &str,
    ) -> io::Result<Value> {
        apis.connection(&self.address)?.post(&self.api_path(), &self.api_body(reason), user, typed).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_become_actions() {
        let status = json!({"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "hosts": [],
            "groups": [], "commands": [], "alerts": []});
        let status: DetailedStatus = serde_json::from_value(status).unwrap();
        for (command, expected) in [
            (SuggestedCommand::Takeover, Some("/order?at=m&on=cluster&do=takeover")),
            (SuggestedCommand::clear("pool0"), Some("/order?at=m&on=resource&name=pool0&do=clear")),
            (
                SuggestedCommand::ChangeNids { file_system: "scratch".to_owned() },
                Some("/order?at=m&on=filesystem&name=scratch&do=nids"),
            ),
            (
                SuggestedCommand::Fence { host: "oss1".into(), force: true },
                Some("/order?at=m&on=host&name=oss1&do=fence&value=force"),
            ),
            (SuggestedCommand::AttachEtcd, None),
            (SuggestedCommand::Unknown, None),
        ] {
            let url = equivalent_of("m", &status, &command).map(|(url, _)| url.to_string());
            assert_eq!(url.as_deref(), expected, "{command}");
        }
    }
}
