//! Simulates agent tasks as sequences of disk changes. A task can be killed between any two steps.

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::file_system::format::{Condition, Content, Format, FormatIntent, Stage, examine};
use coordinatool_ha_model::file_system::zfs::creation::{PoolChange, PoolQuery};
use coordinatool_ha_model::jobs::order::Steering;
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Query, TASK};
use coordinatool_ha_model::protocol::{Action, Operation};
use serde::Serialize;
use serde_json::from_str;

use super::disks::{EADDRINUSE, EIO};
use super::pools::IN_DATASET;
use crate::clock::MILLI;
use crate::machines::Cause;
use crate::scripts::ScriptStep;
use crate::world::{HostTask, World};

/// A phase of a change, named after the last step that has completed. The first four also serve for the
/// corresponding steps of `zpool create`, and of `mkfs.lustre` on a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Window {
    /// The intent to format is stored.
    Formatting,
    /// `mke2fs` has destroyed the previous contents.
    Wiped,
    /// `mke2fs` has written the label.
    Labelled,
    /// `mkfs.lustre` has written its data.
    Formatted,
    /// The intent to mount is stored.
    Mounting,
    /// The MGS has registered the target. From here the kernel completes the mount even if the process is
    /// killed.
    Registered,
    /// The target is mounted.
    Mounted,
    /// `mount.lustre` has changed the label.
    Relabelled,
    /// `tunefs.lustre` or `e2fsck` has opened the device.
    Offline,
}

/// A running task.
#[derive(Debug, Clone)]
pub(crate) struct Running {
    work: Work,
    /// The disk that the task writes to, and the task's current phase. `None` before the first write.
    pub(super) at: Option<(usize, Window)>,
    /// For a first mount: the stage of the format intent before this task, and whether an earlier task has
    /// attempted a mount. For the format of a dataset: the stage that the new format intent gets.
    before: (Stage, bool),
    /// The task hangs until an operator intervenes.
    pub(super) is_wedged: bool,
}

#[derive(Debug, Clone)]
enum Work {
    Query(Query),
    Change(Change),
    PoolQuery(PoolQuery),
    PoolChange(PoolChange),
    /// The work is done, and the task will exit with this code and output.
    Exit(i32, String),
}

/// The next step of a task.
pub(super) enum Next {
    Window(usize, Window),
    Exit(i32, String),
}

impl Running {
    pub(crate) fn of(operation: &Operation) -> Option<Self> {
        let text = operation.resource.parameters.get(TASK)?;
        let work = match operation.action {
            Action::Query => from_str(text).map(Work::Query).or_else(|_| from_str(text).map(Work::PoolQuery)),
            _ => from_str(text).map(Work::Change).or_else(|_| from_str(text).map(Work::PoolChange)),
        };
        let work = work.ok()?;
        Some(Self { work, at: None, before: (Stage::Formatting, false), is_wedged: false })
    }

    /// Returns whether the task concerns a pool or a dataset.
    pub(super) fn is_on_zfs(&self) -> bool {
        match &self.work {
            Work::PoolQuery(_) | Work::PoolChange(_) => true,
            Work::Query(Query::Examine(format)) => !format.device.path.starts_with('/'),
            Work::Change(change) => change.device().is_some_and(|device| !device.path.starts_with('/')),
            Work::Query(_) | Work::Exit(..) => false,
        }
    }
}

fn answer(answer: &impl Serialize) -> Next {
    Next::Exit(0, serde_json::to_string(answer).unwrap_or_default())
}

pub(super) fn refusal(why: impl std::fmt::Debug) -> Next {
    Next::Exit(1, format!("{why:?}"))
}

impl World {
    pub(super) fn task(&mut self, host: usize, order: OperationId) -> Option<&mut Running> {
        self.hosts[host].cgroups.get_mut(&order)?.task.as_mut()
    }

    /// Returns all running tasks with their hosts and operation ids.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (usize, OperationId, &Running)> {
        self.hosts.iter().enumerate().flat_map(|(host, machine)| {
            machine
                .cgroups
                .iter()
                .filter_map(move |(order, cgroup)| Some((host, *order, cgroup.task.as_ref()?)))
        })
    }

    /// Returns a random duration for one step of a task.
    pub(crate) fn task_time(&mut self) -> u64 {
        self.jobs.rng.between(10, 200) * MILLI
    }

    /// Executes the next step of a task.
    pub(crate) fn task_step(&mut self, host: usize, order: OperationId) {
        let Some(task) = self.task(host, order).cloned() else { return };
        let next = match (&task.work, task.at) {
            (Work::Exit(code, text), _) => return self.end_task(host, order, *code, text.clone()),
            (Work::Query(query), _) => self.answer_query(host, query),
            (Work::PoolQuery(PoolQuery::PoolImports | PoolQuery::PoolImportsAndOwners(_)), _) => {
                answer(&self.pool_imports(host))
            }
            (Work::PoolQuery(PoolQuery::PoolMembers(pool)), _) => answer(&self.pool_members(host, pool)),
            (Work::PoolChange(change), None) => self.begin_pool_change(host, order, change),
            (Work::PoolChange(change), Some((_, window))) => {
                self.advance_pool_creation(host, order, change.pool(), window)
            }
            (Work::Change(Change::PowerOff), _) => {
                self.power_off(host);
                Next::Exit(0, String::new())
            }
            (Work::Change(change), None) => self.begin_change(host, order, change),
            (Work::Change(change), Some((disk, window))) => {
                self.advance_change(host, order, change, disk, window)
            }
        };
        let Some(task) = self.task(host, order) else { return };
        let window = match next {
            Next::Window(disk, window) => {
                task.at = Some((disk, window));
                self.log_trace(format_args!("h{host}: disk s{disk} enters window {window:?}"));
                self.take_index(host, disk, window);
                Some(window)
            }
            Next::Exit(code, text) => {
                task.work = Work::Exit(code, text);
                None
            }
        };
        if let Some(time) = self.time_in(host, order, window) {
            self.on_host(host, time, HostTask::Script { order, step: ScriptStep::Work });
        }
    }

    /// Completes the mount system call of a task that was killed during the call.
    pub(crate) fn finish_system_call(&mut self, host: usize, order: OperationId) {
        if let Some(Running { work: Work::Change(Change::FirstMount(format)), at, .. }) =
            self.task(host, order)
            && let Some((disk, Window::Registered)) = *at
        {
            let path = format.device.path.clone();
            if !self.lacks_pool(host, disk) {
                self.mount_first(host, order, disk, &path);
            }
        }
    }

    /// Returns the disk with this path and serial, if the host sees it.
    pub(super) fn find(&self, host: usize, device: &DeviceName) -> Option<usize> {
        self.disk_at(&device.path).filter(|number| {
            let disk = &self.jobs.disks[*number];
            match disk.dataset_of() {
                Some(pool) => self.has_imported(host, pool),
                None => disk.serial == device.serial && disk.seen_by.contains(&host),
            }
        })
    }

    /// Returns the key of the intent that an agent uses for a disk.
    fn intent_key(&self, host: usize, disk: usize) -> (usize, usize) {
        if self.jobs.disks[disk].dataset_of().is_some() { (IN_DATASET, disk) } else { (host, disk) }
    }

    fn inspect(&self, host: usize, disk: usize, format: &Format) -> (Content, Option<FormatIntent>) {
        if self.jobs.disks[disk].dataset_of().is_some() {
            return self.inspect_dataset(host, disk, format);
        }
        (self.content(host, disk, &format.device.path), self.jobs.intents.get(&(host, disk)).cloned())
    }

    fn condition(&self, host: usize, disk: usize, format: &Format) -> Condition {
        let (content, intent) = self.inspect(host, disk, format);
        examine(format, &content, intent.as_ref())
    }

    fn answer_query(&mut self, host: usize, query: &Query) -> Next {
        match query {
            Query::Survey { signatures } => {
                self.incident_after_survey();
                answer(&self.survey(host, *signatures))
            }
            Query::Examine(format) => match self.find(host, &format.device) {
                Some(disk) => answer(&self.condition(host, disk, format)),
                None if format.device.is_dataset() => refusal("the pool is not imported"),
                None => answer(&Condition::Refused("no such device".to_owned())),
            },
            Query::Lctl(arguments) => answer(&self.lctl(host, arguments)),
            Query::Output(_) | Query::Plugin(_) => refusal("this query is not simulated"),
        }
    }

    /// Examines the disk and stores the format intent, as an agent does before it runs a program.
    fn begin_change(&mut self, host: usize, order: OperationId, change: &Change) -> Next {
        let Some(disk) = change.device().and_then(|device| self.find(host, device)) else {
            return refusal("no such device");
        };
        let key = self.intent_key(host, disk);
        let stage = self.jobs.intents.get(&key).map_or(Stage::Formatting, |intent| intent.stage);
        let window = match change {
            Change::Format(format) => match self.condition(host, disk, format) {
                Condition::Blank | Condition::Unused => {
                    let (content, before) = self.inspect(host, disk, format);
                    let [intent, _] = FormatIntent::around_mkfs(format, &content, before.as_ref());
                    if format.device.is_dataset() {
                        self.task(host, order).into_iter().for_each(|task| task.before.0 = intent.stage);
                    } else {
                        self.jobs.intents.insert(key, intent);
                    }
                    Window::Formatting
                }
                Condition::Formatted { .. } => return Next::Exit(0, String::new()),
                other => return refusal(other),
            },
            Change::FirstMount(format) => match self.condition(host, disk, format) {
                Condition::Formatted { .. } if self.mounted_as(host, disk).is_some() => {
                    return refusal("the device is mounted");
                }
                Condition::Formatted { tried } => {
                    self.task(host, order).into_iter().for_each(|task| task.before = (stage, tried));
                    self.store(host, disk, format, Stage::Mounting);
                    Window::Mounting
                }
                other => return refusal(other),
            },
            Change::Offline { label, .. } => match self.use_of(host, disk) {
                None if self.jobs.disks[disk].name().as_ref() == Some(label) => Window::Offline,
                other => return refusal(other),
            },
            Change::Lctl(_) | Change::PowerOff | Change::Plugin(_) => {
                return refusal("this change is not simulated");
            }
        };
        self.check_access(host, disk, change, window);
        Next::Window(disk, window)
    }

    fn store(&mut self, host: usize, disk: usize, format: &Format, stage: Stage) {
        let key = self.intent_key(host, disk);
        self.jobs.intents.insert(key, FormatIntent { format: format.clone(), stage });
    }

    fn advance_change(
        &mut self,
        host: usize,
        order: OperationId,
        change: &Change,
        disk: usize,
        window: Window,
    ) -> Next {
        if self.lacks_pool(host, disk) {
            return refusal("the pool has failed");
        }

        let fails = !matches!(window, Window::Mounted | Window::Relabelled) && self.program_fails();
        let next = match change {
            Change::FirstMount(format) => self.advance_mount(host, order, format, (disk, window), fails),
            _ if fails => Err(1),
            Change::Format(format) if format.device.is_dataset() => {
                let stage = self.task(host, order).map_or(Stage::Formatting, |task| task.before.0);
                Ok(self.advance_dataset(disk, format, (window, stage)))
            }
            Change::Format(format) => Ok(self.advance_mkfs(host, disk, format, window)),
            Change::Offline { work, .. } => {
                self.work_offline(disk, work);
                Ok(None)
            }
            Change::Lctl(_) | Change::PowerOff | Change::Plugin(_) => Err(1),
        };
        match next {
            Ok(Some(window)) => Next::Window(disk, window),
            Ok(None) => Next::Exit(0, String::new()),
            Err(code) => Next::Exit(code, format!("{change} failed")),
        }
    }

    fn advance_mkfs(
        &mut self,
        host: usize,
        number: usize,
        format: &Format,
        window: Window,
    ) -> Option<Window> {
        match window {
            Window::Formatting => {
                self.check_wipe(number);
                let disk = &mut self.jobs.disks[number];
                (disk.label, disk.mountdata) = (None, None);
                disk.registered.clear();
                Some(Window::Wiped)
            }
            Window::Wiped => {
                self.jobs.disks[number].label = Some(format.label.replace('-', ":"));
                Some(Window::Labelled)
            }
            Window::Labelled => {
                self.jobs.disks[number].mountdata = Some(format.arguments.clone());
                self.check_formatted(number);
                Some(Window::Formatted)
            }
            _ => {
                self.jobs.intents.get_mut(&(host, number))?.format = format.clone();
                None
            }
        }
    }

    fn advance_mount(
        &mut self,
        host: usize,
        order: OperationId,
        format: &Format,
        (disk, window): (usize, Window),
        fails: bool,
    ) -> Result<Option<Window>, i32> {
        let (before, tried) = self.task(host, order).map_or((Stage::Formatting, false), |task| task.before);
        // A disk may already have data from a mount that the manager did not observe. Sometimes fail the
        // mount of such a disk. The data must survive this failure. It must also survive a later draft with
        // different arguments.
        let fails =
            fails || (window == Window::Mounting && self.jobs.disks[disk].has_data && self.interferes(2));
        if fails && self.jobs.disks[disk].has_data && self.interferes(2) {
            self.steer(Steering::Cancel);
        }
        if window == Window::Mounting && !tried && !fails {
            self.take_index_nearby(disk);
        }
        let next = match window {
            _ if fails => Err(EIO),
            Window::Mounting => match self.register(disk, false) {
                Err(EADDRINUSE) if tried => {
                    self.jobs.report.writeconfs += 1;
                    self.register(disk, true)
                }
                other => other,
            }
            .map(|()| Some(Window::Registered)),
            Window::Registered => {
                self.mount_first(host, order, disk, &format.device.path);
                Ok(Some(Window::Mounted))
            }
            Window::Mounted => {
                self.relabel(disk);
                Ok(Some(Window::Relabelled))
            }
            _ => Ok(None),
        };
        match next {
            Ok(Some(_)) => {}
            Ok(None) => self.store(host, disk, format, Stage::Mounted),
            Err(code) => self.store(host, disk, format, before.after_failed_mount(code == EADDRINUSE)),
        }
        next
    }

    fn mount_first(&mut self, host: usize, order: OperationId, disk: usize, path: &str) {
        let disk = &mut self.jobs.disks[disk];
        (disk.has_data, disk.in_service) = (true, true);
        self.activate(host, path, Cause::Operation(order));
    }

    fn work_offline(&mut self, disk: usize, work: &OfflineWork) {
        self.jobs.report.offline += 1;
        if matches!(work, OfflineWork::Tunefs(arguments) if arguments.iter().any(|one| one == "--writeconf"))
        {
            let label = &mut self.jobs.disks[disk].label;
            *label = label.as_ref().map(|label| label.replace('-', "="));
        }
    }
}
