//! Commands for file systems, targets and the whole site. The handlers first query the servers for facts that
//! the operator should see, such as connected clients.

use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::host_name::short_name;
use coordinatool_ha_api::file_system::device::Survey;
use coordinatool_ha_api::file_system::{Role, migration};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::parameters::logs;
use coordinatool_ha_model::file_system::parameters::logs::Version;
use coordinatool_ha_model::file_system::{FileSystem, Target, clients, format, nids};
use coordinatool_ha_model::jobs::order::{JobOrder, Retirement};
use coordinatool_ha_model::jobs::task::{Printed, Query};
use coordinatool_http::envelope::{Problem, no_such_verb};
use schemars::JsonSchema;
use serde::Deserialize;

use super::ApiResult;
use super::Operator;
use super::commands::{Notes, check_reason, respond, submit_with_notes};
use super::parameters::LctlError;
use super::sent_files::FilesFromStandby;
use crate::api::{new_file_system, parameters};
use crate::configuration::new_file_system::DiskChoice;
use crate::configuration::{ChangeRequest, Proposal};
use crate::handle::Manager;

/// The maximum number of clients that a message lists.
const MAX_LISTED_CLIENTS: usize = 50;
/// The first Lustre version with `lctl del_ost`. `lustre/utils/lctl.c` of 2.15 lacks it, contrary to
/// lctl-del_ost(8).
const FIRST_VERSION_WITH_DEL_OST: Version = (2, 16);

/// The request body of a command. All members are optional.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Body {
    /// The operator's reason, which is recorded in the history.
    reason: Option<String>,
    /// Only report the consequences, without executing the command.
    dry_run: bool,
    /// Proceed even if clients have the file system mounted (`stop`, `nids`, `shutdown`).
    force: bool,
    /// Regenerate the configuration logs instead of running `lctl replace_nids` (`nids`).
    writeconf: bool,
    /// Remove the OST from its file system (`retire`).
    remove: bool,
    /// Let e2fsck repair the target (`check`).
    repair: bool,
    /// The servers to leave out (`shutdown` and `start` of the site).
    except: Vec<HostId>,
    /// Only for `create`: the disks of a file system that has no file yet.
    disks: Option<Vec<DiskChoice>>,
}

/// A command that is being prepared for the engine.
struct PendingCommand<'a> {
    operator: &'a Operator,
    manager: &'a Manager,
    body: Body,
    /// The configuration that the command is based on.
    config: Config,
    /// Set if `config` comes from files that differ from the active configuration.
    proposal: Option<Proposal>,
    notes: Notes,
    /// A note that names the configuration files which the command has read. It is added to the error if the
    /// command is refused.
    note_on_files_used: Option<String>,
}

impl<'a> PendingCommand<'a> {
    async fn new(operator: &'a Operator, bytes: &Bytes) -> Result<Self, Problem> {
        let manager = &operator.0.manager;
        let body: Body = coordinatool_http::body::parse(bytes)?;
        check_reason(body.reason.as_deref())?;
        let config = manager.config().await?;
        Ok(Self {
            operator,
            manager,
            body,
            config,
            proposal: None,
            notes: Notes::default(),
            note_on_files_used: None,
        })
    }

    /// Reads the configuration files again, and adds their changes to the notes that the operator sees.
    /// Changed files are kept as `proposal`, and take effect only when the command is submitted. Fails if
    /// they are invalid or would undo newer changes.
    async fn reload_files_with_command(
        &mut self,
        FilesFromStandby(sent): FilesFromStandby,
    ) -> Result<(), Problem> {
        let versions = self.manager.versions()?;
        self.note_on_files_used = versions.source_note(sent.as_deref());
        let proposal = versions.read_proposal(sent, self.config.clone()).await?;
        let (proposal, compared) = versions.compare(proposal).await?;
        versions.reject_if_outdated(&compared)?;

        if !compared.changes.is_empty() {
            let difference = config::difference(&self.config, &proposal.config);
            self.notes.before.extend(difference.into_iter().map(|line| format!("configuration: {line}")));
            self.notes.before.extend(proposal.warnings.iter().map(|warning| format!("warning: {warning}")));
            self.config = proposal.config.clone();
            self.proposal = Some(proposal);
        }
        Ok(())
    }

    /// Runs `lctl get_param` on the host where `target` is mounted. Returns `None` if it is not mounted.
    async fn get_param(&self, target: &Target, arguments: &[&str]) -> Option<Result<String, LctlError>> {
        let host = self.location(target).await?;
        let arguments = ["get_param"].iter().chain(arguments).map(ToString::to_string).collect();
        Some(parameters::values(&host, self.manager.query(&host, Query::Lctl(arguments)).await))
    }

    async fn location(&self, target: &Target) -> Option<HostId> {
        let target = target.clone();
        self.manager.read(move |engine| engine.target_location(&target).cloned()).await.ok()?
    }

    /// Lists the clients of the file systems that are about to be stopped. If there are any, refuses the
    /// command unless it is forced.
    async fn refuse_if_clients_are_mounted(&mut self, name: Option<&str>) -> Result<(), Problem> {
        let mut lines = Vec::new();
        for system in
            self.config.file_systems.values().filter(|system| name.is_none_or(|name| name == system.name))
        {
            lines.extend(self.clients(system).await);
        }

        if !lines.is_empty() && !self.body.force {
            lines.push(
                "Unmount the clients first, or use --force. With --force, their I/O blocks until the file \
                 system is started again."
                    .to_owned(),
            );
            return Err(Problem { kind: ErrorKind::Conflict, errors: lines });
        }
        self.notes.before.append(&mut lines);
        Ok(())
    }

    /// Describes the clients of a file system, if it has any. Only MDT0000 is queried, because every client
    /// connects to it.
    async fn clients(&self, system: &FileSystem) -> Option<String> {
        let name = &system.name;
        let mdt = system.targets.iter().find(|mdt| mdt.role == Role::Mdt && mdt.index == 0)?;
        let printed = match self.get_param(mdt, &[&format!("mdt.{}.exports.*.uuid", mdt.name)]).await? {
            Ok(printed) => printed,
            Err(why) => return Some(format!("cannot list the clients of {name}: {why}")),
        };

        let mut nids = clients::nids(&printed);
        let count = nids.len();
        if count == 0 {
            return None;
        }
        if count > MAX_LISTED_CLIENTS {
            nids.splice(MAX_LISTED_CLIENTS.., ["..."]);
        }
        let hosts = if count == 1 { "1 client".to_owned() } else { format!("{count} clients") };
        Some(format!("{name} is mounted by {hosts}: {}", nids.join(", ")))
    }

    /// Refuses `fs nids` before anything is stopped if `lctl replace_nids` would fail. `replace_nids` runs on
    /// the first available host of the MGS, and fails if that host has other Lustre mounts. Such mounts on
    /// the other hosts of the MGS cause only a warning. Hosts that do not respond are skipped.
    async fn refuse_if_mgs_host_has_other_mounts(&mut self, name: &str) -> Result<(), Problem> {
        // Skip the check for an unknown file system, because the engine rejects the command.
        let Some(system) = self.config.file_systems.get(name).cloned() else { return Ok(()) };
        let mgs_host = self.location(&system.mgs).await;
        // `lctl dl` lists the Lustre devices of a host.
        let query = Query::Lctl(vec!["dl".to_owned()]);
        let results = self.manager.query_all::<Printed>(system.mgs.hosts.clone(), &query).await;
        let device_lists = results.into_iter().filter_map(|(host, result)| Some((host, result.ok()?)));

        for (position, (host, device_list)) in device_lists.enumerate() {
            // The file system's own targets are no obstacle, because the command stops them. But all separate
            // MGTs have the same label. So an MGT counts as this file system's own only on the host that runs
            // its MGS.
            let runs_own_mgs = mgs_host.as_ref() == Some(&host);
            let own_targets = system.targets.iter().filter(|target| target.role != Role::Mgt || runs_own_mgs);
            let own_labels: Vec<&str> = own_targets.map(format::label).collect();
            let others = nids::other_mounts(&device_list.output, &own_labels);
            if others.is_empty() {
                continue;
            }

            let others = others.join(", ");
            let problem =
                format!("lctl replace_nids fails on {host} while it has other Lustre mounts: {others}");
            let will_run_the_step = position == 0;
            if will_run_the_step {
                let fix = "Move or unmount the other Lustre mounts first, or use --writeconf.".to_owned();
                return Err(Problem { kind: ErrorKind::Conflict, errors: vec![problem, fix] });
            }
            self.notes.before.push(format!("warning: {problem}"));
        }
        Ok(())
    }

    /// Determines how far to take an OST out of use, and adds notes on the data that remains on it. Without
    /// `remove`, the OST only gets no new objects. With it, the OST is deleted from the MGS if that Lustre
    /// version supports it, and is otherwise only deactivated. This changes nothing on the servers.
    async fn choose_retirement(&mut self, name: &str) -> Retirement {
        // For an unknown target the result does not matter, because the engine rejects the command.
        let Some((ost, mgs)) = self.target_and_mgs(name) else { return Retirement::NoNewObjects };
        self.notes.after.extend(self.describe_usage(&ost).await);

        if !self.body.remove {
            let (command, ending_for_old_lustre) = migration(name);
            self.notes.after.extend([
                format!("to migrate its files, run this on a client: {command}"),
                format!(
                    "with Lustre older than 2.17, replace `| lfs migrate -0` in that command with: \
                     {ending_for_old_lustre}"
                ),
                format!("then run: ctool fs retire-ost {name} --remove --mount MOUNT"),
            ]);
            return Retirement::NoNewObjects;
        }

        match self.lustre_version_at(&mgs).await {
            Some(version) if version >= FIRST_VERSION_WITH_DEL_OST => Retirement::Delete,
            Some(_) => Retirement::Deactivate,
            None => {
                self.notes.after.push(format!(
                    "warning: cannot read the Lustre version of the MGS, so {name} is not deleted from the \
                     MGS configuration logs; repeat this command when the MGS responds"
                ));
                Retirement::Deactivate
            }
        }
    }

    fn target_and_mgs(&self, name: &str) -> Option<(Target, Target)> {
        self.config.file_systems.values().find_map(|system| {
            let target = system.targets.iter().find(|target| target.name == name)?;
            Some((target.clone(), system.mgs.clone()))
        })
    }

    /// Returns the Lustre version of the host where `target` is mounted.
    async fn lustre_version_at(&self, target: &Target) -> Option<Version> {
        let host = self.location(target).await?;
        let survey: Survey = self.manager.query(&host, Query::Survey { signatures: false }).await.ok()?;
        logs::version(&survey.version?)
    }

    async fn describe_usage(&self, ost: &Target) -> Option<String> {
        let names = ["kbytestotal", "kbytesfree", "filestotal", "filesfree"]
            .map(|name| format!("osd-*.{}.{name}", ost.name));
        let arguments: Vec<&str> = ["-n"].into_iter().chain(names.iter().map(String::as_str)).collect();
        let printed = self.get_param(ost, &arguments).await?.ok()?;

        let numbers: Vec<u64> = printed.split_whitespace().map_while(|word| word.parse().ok()).collect();
        let [total, free, objects, unused] = numbers[..] else { return None };
        let mebibytes = total.saturating_sub(free) >> 10;
        let objects = objects.saturating_sub(unused);
        Some(format!(
            "{} holds {mebibytes} MiB in {objects} objects, including internal and precreated objects",
            ost.name
        ))
    }

    /// Returns the hosts that a site shutdown leaves on: those in `except`, and the manager's own host, which
    /// has to report the result.
    fn spared_hosts(&self) -> Vec<HostId> {
        let own_name = coordinatool_system::hostname();
        let mut spared = self.body.except.clone();
        for host in self.config.hosts.keys() {
            let is_own = short_name(host.as_str()).eq_ignore_ascii_case(short_name(&own_name));
            if is_own && !spared.contains(host) {
                spared.push(host.clone());
            }
        }
        spared
    }

    /// Submits the command, together with the new configuration (`proposal`) if the files have changed.
    /// Returns the HTTP response, which includes the collected notes.
    async fn submit(self, job_order: JobOrder) -> ApiResult {
        let Self {
            operator,
            manager,
            body: Body { reason, dry_run, .. },
            proposal,
            notes,
            note_on_files_used,
            ..
        } = self;
        let job_order = Box::new(job_order);

        // Changed files go through `versions`, which checks them and records the new version.
        let result = match proposal {
            None => {
                submit_with_notes(
                    operator,
                    Command::Jobs { order: job_order, config: None },
                    reason,
                    dry_run,
                    notes,
                )
                .await
            }
            Some(proposal) => {
                let change = change_request(operator, reason, dry_run);
                let versions = manager.versions()?;
                let applied = versions.apply(manager.clone(), proposal, change, |config| Command::Jobs {
                    order: job_order,
                    config: Some(config),
                });
                respond(applied.await?, dry_run, notes)
            }
        };

        // The operator may have edited the files of another manager, so an error names the files used.
        result.map_err(|mut problem| {
            problem.errors.extend(note_on_files_used);
            problem
        })
    }
}

fn change_request(
    (_, ConnectInfo(caller)): &Operator,
    reason: Option<String>,
    dry_run: bool,
) -> ChangeRequest {
    ChangeRequest { by: caller.to_string(), reason, dry_run, force: false }
}

/// `POST /api/v1/ha/file-systems/{name}/{verb}`. The verbs `create`, `extend` and `nids` also load the
/// configuration files. If a standby has forwarded the request, `sent` has its files, which are used instead
/// of the leader's.
pub(super) async fn file_system(
    operator: Operator,
    Path((name, verb)): Path<(String, String)>,
    sent: FilesFromStandby,
    bytes: Bytes,
) -> ApiResult {
    let mut pending = PendingCommand::new(&operator, &bytes).await?;

    // With `disks`, the file system has no file yet, so the manager writes one.
    if let Some(disks) = pending.body.disks.take() {
        if verb != "create" {
            return Err(Problem::new(ErrorKind::InvalidBody, "the body: `disks` is only valid for `create`"));
        }
        let Body { reason, dry_run, .. } = pending.body;
        let change = change_request(&operator, reason, dry_run);
        return new_file_system::create(&operator.0, &name, disks, change).await;
    }

    let job_order = match verb.as_str() {
        "create" => JobOrder::Create(name.clone()),
        "extend" => JobOrder::Extend(name.clone()),
        "start" => JobOrder::Start(name.clone()),
        "stop" => JobOrder::Stop(name.clone()),
        "nids" => JobOrder::Nids { file_system: name.clone(), writeconf: pending.body.writeconf },
        // This verb only ends a wait of a running command, and has no jobs of its own.
        "skip_drain" => {
            let Body { reason, dry_run, .. } = pending.body;
            let command = Command::SkipDrain { file_system: name };
            return submit_with_notes(&operator, command, reason, dry_run, Notes::default()).await;
        }
        other => return Err(no_such_verb(other, "create, extend, start, stop, nids, skip_drain")),
    };

    // These commands apply what the operator has written into the files.
    if matches!(job_order, JobOrder::Create(_) | JobOrder::Extend(_) | JobOrder::Nids { .. }) {
        pending.reload_files_with_command(sent).await?;
    }

    // These commands stop the file system. So check beforehand whether they would harm clients or would fail.
    if matches!(job_order, JobOrder::Stop(_) | JobOrder::Nids { .. }) {
        pending.refuse_if_clients_are_mounted(Some(&name)).await?;
    }
    // Without a writeconf, the NIDs are changed with `lctl replace_nids`, which needs the MGS to run alone.
    if matches!(job_order, JobOrder::Nids { writeconf: false, .. }) {
        pending.refuse_if_mgs_host_has_other_mounts(&name).await?;
    }
    pending.submit(job_order).await
}

/// `POST /api/v1/ha/targets/{name}/{verb}`
pub(super) async fn target(
    operator: Operator,
    Path((target, verb)): Path<(String, String)>,
    bytes: Bytes,
) -> ApiResult {
    let mut pending = PendingCommand::new(&operator, &bytes).await?;
    let job_order = match verb.as_str() {
        "retire" => JobOrder::Retire { how: pending.choose_retirement(&target).await, target },
        "check" => JobOrder::Check { target, repair: pending.body.repair },
        other => return Err(no_such_verb(other, "retire, check")),
    };
    pending.submit(job_order).await
}

/// `POST /api/v1/ha/site/{verb}`
pub(super) async fn site(operator: Operator, Path(verb): Path<String>, bytes: Bytes) -> ApiResult {
    let mut pending = PendingCommand::new(&operator, &bytes).await?;
    let job_order = match verb.as_str() {
        "shutdown" => {
            pending.refuse_if_clients_are_mounted(None).await?;
            JobOrder::ShutDownSite { except: pending.spared_hosts() }
        }
        "start" => JobOrder::StartSite { except: pending.body.except.clone() },
        other => return Err(no_such_verb(other, "shutdown, start")),
    };
    pending.submit(job_order).await
}
