//! Starts engines and steps their workers, as the service does. A worker is created again after an error.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::indexer::{self, Indexer, ScanXattrs, Settings};
use coordinatool_policy_core::policy::Policy;
use coordinatool_policy_core::ports::{Error, PurgePorts, Quarantine, Result};
use coordinatool_policy_core::reader::Reader;
use coordinatool_policy_core::runner::{self, Runner};
use coordinatool_policy_core::{Step, purge};

use super::checker::Watch;
use super::file_system::Device;
use super::site::ProcessId;
use super::thread::Thread;
use super::world::World;
use super::{Check, Exemption};

const SCAN_INTERVAL: Duration = Duration::from_secs(1800);

struct Engine {
    process: ProcessId,
    policy: Rc<Policy>,
    settings: Settings,
    /// The runners and the cleanup take turns.
    is_purging: Cell<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Reader,
    Indexer,
    /// Has the position of its rule.
    Runner(usize),
    Cleanup,
}

impl Role {
    pub fn is_runner(self) -> bool {
        matches!(self, Self::Runner(_))
    }
}

enum Instance {
    Reader { reader: Box<Reader>, next_index: u64 },
    Indexer(Box<Indexer>),
    Runner { runner: Box<Runner>, position: usize },
    Cleanup,
}

pub struct Worker {
    engine: Rc<Engine>,
    pub role: Role,
    /// Borrowed during a step.
    instance: RefCell<Option<Instance>>,
    watch: RefCell<Watch>,
}

impl World {
    /// Starts an engine that takes over. An engine on the other host keeps running.
    pub fn start_engine(&self, host: usize) {
        let Some(policy) = self.policy() else { return };
        let mut site = self.site();
        let process = ProcessId { number: site.claimant.number + 1, host };
        site.processes.retain(|other| other.host != host);
        site.processes.insert(process);
        site.claimant = process;
        site.store(host).user = process;
        site.note(format_args!("{process:?} starts with {:?}", site.policy_file));

        let scan_only = site.scenario.scan_only;
        let settings = Settings {
            file_system: "scratch".to_owned(),
            mdts: if scan_only { Vec::new() } else { vec![MdtIndex(0)] },
            scan_interval: scan_only.then_some(SCAN_INTERVAL),
            scan_xattrs: ScanXattrs::ForReports,
        };
        let engine = Rc::new(Engine { process, policy, settings, is_purging: Cell::new(false) });

        let file = &site.policy_file;
        let mut roles = vec![Role::Indexer];
        if !scan_only {
            roles.push(Role::Reader);
        }
        roles.extend((0..file.rules.len()).map(Role::Runner).chain([Role::Cleanup]));
        let new_worker = |role| {
            let rule = file.rules[if let Role::Runner(position) = role { position } else { 0 }];
            let watch = Watch::new(rule, file.safeguards).into();
            Rc::new(Worker { engine: engine.clone(), role, instance: RefCell::default(), watch })
        };
        let workers: Vec<_> = roles.into_iter().map(new_worker).collect();
        drop(site);

        // The first step creates the indexer, which must succeed before any other worker starts.
        if workers[0].step(self) == Step::Busy {
            self.workers.borrow_mut().extend(workers);
        } else {
            self.site().processes.remove(&process);
        }
    }
}

impl Worker {
    pub fn process(&self) -> ProcessId {
        self.engine.process
    }

    /// Does nothing if the worker is in the middle of a step, or must wait for its turn.
    pub fn step(&self, world: &World) -> Step {
        if matches!(self.role, Role::Indexer | Role::Reader) {
            return self.step_at_once(world);
        }
        if self.engine.is_purging.replace(true) {
            return Step::Idle;
        }
        let step = self.step_at_once(world);
        self.engine.is_purging.set(false);
        step
    }

    fn step_at_once(&self, world: &World) -> Step {
        let Ok(mut instance) = self.instance.try_borrow_mut() else { return Step::Idle };
        let name = match self.role {
            Role::Reader => "reader",
            Role::Indexer => "indexer",
            Role::Runner(0) => "runner",
            Role::Runner(_) => "second runner",
            Role::Cleanup => "cleanup",
        };
        let process = self.engine.process;
        let thread = Thread { world, process, name, watch: &self.watch };

        world.site().begin_step(&mut self.watch.borrow_mut());
        let result = match &mut *instance {
            Some(instance) => self.advance(instance, &thread),
            None => self.create(&thread).map(|created| {
                *instance = Some(created);
                Step::Busy
            }),
        };

        let mut site = world.site();
        site.end_step(&mut self.watch.borrow_mut());
        match result {
            Ok(step) => return step,
            Err(Error::Superseded) => {
                site.report.superseded += 1;
                site.processes.remove(&process);
            }
            Err(error) => {
                let has_faults = site.has_faults;
                site.require(Check::ErrorHasFault, has_faults, format_args!("{name} fails: {error}"));
            }
        }
        *instance = None;
        Step::Idle
    }

    fn create(&self, thread: &Thread<'_>) -> Result<Instance> {
        let Engine { policy, settings, .. } = &*self.engine;
        Ok(match self.role {
            Role::Reader => Instance::Reader {
                reader: Reader::new(MdtIndex(0), "cl1".to_owned(), thread)?.into(),
                next_index: 0,
            },
            Role::Indexer => Instance::Indexer(Indexer::new(settings.clone(), indexer_ports(thread))?.into()),
            Role::Runner(position) => {
                let runner = Runner::new(
                    policy,
                    &policy.rules[position],
                    settings.mdts.clone(),
                    runner_ports(thread),
                )?;
                Instance::Runner { runner: runner.into(), position }
            }
            Role::Cleanup => Instance::Cleanup,
        })
    }

    fn advance(&self, instance: &mut Instance, thread: &Thread<'_>) -> Result<Step> {
        let policy = &self.engine.policy;
        match instance {
            Instance::Reader { reader, next_index } => {
                reader.step(&mut Device { thread, next_index }, thread, thread)
            }
            Instance::Indexer(indexer) => indexer.step(indexer_ports(thread)),
            Instance::Runner { runner, position } => {
                runner.step(policy, &policy.rules[*position], runner_ports(thread))
            }
            Instance::Cleanup => {
                let rescue = purge::return_used_files(&thread.batches()?, purge_ports(thread));
                // The cleanup only adds names, and does not know whether a deletion is on its way.
                thread.watch.borrow_mut().step.rechecked_batch = None;
                Exemption::SurvivorOfCleanup.count_if(!thread.watch.borrow().step.refused_files.is_empty());
                rescue?;
                purge::withdraw_lists_of_other_rules(policy, thread, thread, thread).map(|()| Step::Idle)
            }
        }
    }
}

fn indexer_ports<'a>(thread: &'a Thread<'_>) -> indexer::Ports<'a> {
    indexer::Ports { index: thread, file_system: thread, clock: thread }
}

fn runner_ports<'a>(thread: &'a Thread<'_>) -> runner::Ports<'a> {
    runner::Ports {
        index: thread,
        file_system: thread,
        actions: thread,
        coordinator: thread,
        archives: thread,
        clock: thread,
        purge: Some(purge_ports(thread)),
    }
}

fn purge_ports<'a>(thread: &'a Thread<'_>) -> PurgePorts<'a> {
    PurgePorts { files: thread, quarantine: thread, lists: thread, log: thread }
}
