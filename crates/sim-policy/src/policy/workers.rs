//! Starts engines and steps their workers, as the service does. A worker is created again after an error.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Step;
use coordinatool_policy_core::catalog::{self, Writer};
use coordinatool_policy_core::indexer::{self, Indexer, ScanXattrs, Settings};
use coordinatool_policy_core::policy::Policy;
use coordinatool_policy_core::ports::{Actions, Error, Result};
use coordinatool_policy_core::reader::Reader;
use coordinatool_policy_core::runner::{self, Runner};

use super::catalogs::DESTINATION;
use super::changelog::{Device, Handle};
use super::checker::{Intent, Watch};
use super::site::ProcessId;
use super::thread::Thread;
use super::world::World;
use super::{Check, Exemption};

struct Engine {
    process: ProcessId,
    policy: Rc<Policy>,
    settings: Settings,
    users: [String; 2],
    has_foreign_mount: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Reader { mdt: usize },
    Indexer,
    Runner { rule: usize },
    Catalog,
    CatalogQueue,
}

enum Instance {
    Reader { reader: Box<Reader>, mdt: usize, handle: Handle },
    Indexer(Box<Indexer>),
    Runner { runner: Box<Runner>, rule: usize },
    Catalog(Box<Writer>),
    CatalogQueue,
}

pub struct Worker {
    engine: Rc<Engine>,
    pub role: Role,
    /// The worker itself. It is borrowed during a step.
    instance: RefCell<Option<Instance>>,
    watch: RefCell<Watch>,
}

impl World {
    /// Starts an engine that takes over from any other.
    pub fn start_engine(&self, has_foreign_mount: bool) {
        let mut site = self.site();
        let process = site.start_process();
        let earlier = std::mem::replace(&mut site.claimant, process);
        site.superseded.insert(earlier);
        site.note(format_args!("{process:?} starts with {:?}", site.rules));
        let mdts = if site.scenario.scan_only { 0 } else { site.logs.len() };
        let engine = Rc::new(Engine {
            process,
            policy: self.policy.borrow().clone(),
            settings: Settings {
                file_system: if has_foreign_mount { "foreign" } else { "original" }.to_owned(),
                mdts: (0..mdts as u32).map(MdtIndex).collect(),
                scan_interval: site.scenario.scan_only.then_some(Duration::from_secs(30)),
                scan_xattrs: ScanXattrs::ForReports,
            },
            users: site.logs.each_ref().map(|log| log.user()),
            has_foreign_mount,
        });
        let worker = |role, intent| {
            let watch = RefCell::new(Watch::new(intent));
            Rc::new(Worker { engine: engine.clone(), role, instance: RefCell::default(), watch })
        };
        let mut workers = vec![worker(Role::Indexer, None)];
        workers.extend((0..mdts).map(|mdt| worker(Role::Reader { mdt }, None)));
        for (position, rule) in engine.policy.rules.iter().enumerate() {
            let intent =
                Intent { rules: site.rules.clone(), rule: rule.name.clone(), action: rule.action.clone() };
            workers.push(worker(Role::Runner { rule: position }, Some(Rc::new(intent))));
        }
        if site.catalogs.is_enabled {
            workers.extend([Role::Catalog, Role::CatalogQueue].map(|role| worker(role, None)));
        }
        drop(site);
        // The first step creates the indexer, which must succeed before any other worker starts.
        if workers[0].step(self) == Step::Busy {
            self.workers.borrow_mut().extend(workers);
        } else {
            self.site().processes.remove(&process);
            self.site().report.foreign_mounts += u64::from(has_foreign_mount);
        }
    }
}

impl Worker {
    pub fn process(&self) -> ProcessId {
        self.engine.process
    }

    /// Runs one step of the worker. Does nothing if the worker is already in the middle of a step.
    pub fn step(&self, world: &World) -> Step {
        let Ok(mut instance) = self.instance.try_borrow_mut() else { return Step::Idle };
        let name = match self.role {
            Role::Reader { mdt } => ["reader 0", "reader 1"][mdt],
            Role::Indexer => "indexer",
            Role::Runner { rule } => &self.engine.policy.rules[rule].name,
            Role::Catalog => "catalog",
            Role::CatalogQueue => "catalog queue",
        };
        let Engine { process, has_foreign_mount, .. } = *self.engine;
        let thread = Thread { world, process, name, watch: &self.watch, has_foreign_mount, fault_factor: 1 };
        world.site().begin_step(&mut self.watch.borrow_mut());
        let result = match &mut *instance {
            Some(instance) => self.advance(instance, &thread),
            None => self.create(&thread).map(|created| {
                *instance = Some(created);
                Step::Busy
            }),
        };
        let mut site = world.site();
        site.report.steps += 1;
        site.report.nested_steps += u64::from(world.is_inside_call());
        match result {
            Ok(step) => {
                if !Exemption::StepOfReplacedEngine.count_if(site.claimant != process) {
                    site.end_step(&mut self.watch.borrow_mut(), self.role, step);
                }
                return step;
            }
            Err(Error::Superseded) => {
                site.report.superseded += 1;
                site.processes.remove(&process);
            }
            // This error is expected even after the faults have stopped, because a reader can notice its
            // eviction late.
            Err(Error::Lustre(_)) if matches!(self.role, Role::Reader { .. }) => {
                Exemption::ReaderErrorWithoutFault.count_if(!site.has_faults);
            }
            Err(error) => {
                let has_faults = site.has_faults;
                site.require(
                    Check::ErrorHasFault,
                    has_faults,
                    format_args!("{name} fails without a fault: {error}"),
                );
            }
        }
        *instance = None;
        self.watch.borrow_mut().restart();
        Step::Idle
    }

    fn create(&self, thread: &Thread<'_>) -> Result<Instance> {
        let Engine { policy, settings, users, .. } = &*self.engine;
        Ok(match self.role {
            Role::Reader { mdt } => {
                let reader = Reader::new(settings.mdts[mdt], users[mdt].clone(), thread)?;
                Instance::Reader { reader: reader.into(), mdt, handle: Handle::default() }
            }
            Role::Indexer => Instance::Indexer(Indexer::new(settings.clone(), indexer_ports(thread))?.into()),
            Role::Runner { rule } => {
                let runner =
                    Runner::new(policy, &policy.rules[rule], settings.mdts.clone(), runner_ports(thread))?;
                Instance::Runner { runner: runner.into(), rule }
            }
            Role::Catalog => {
                self.watch.borrow_mut().is_catalog_writer = true;
                let settings = thread.world.site().catalog_settings(settings);
                Instance::Catalog(with_catalog_ports(thread, |ports| Writer::new(settings, ports))?.into())
            }
            Role::CatalogQueue => Instance::CatalogQueue,
        })
    }

    fn advance(&self, instance: &mut Instance, thread: &Thread<'_>) -> Result<Step> {
        let policy = &self.engine.policy;
        match instance {
            Instance::Reader { reader, mdt, handle } => {
                reader.step(&mut Device { thread, mdt: *mdt, handle }, thread, thread)
            }
            Instance::Indexer(indexer) => indexer.step(indexer_ports(thread)),
            Instance::Runner { runner, rule } => {
                runner.step(policy, &policy.rules[*rule], runner_ports(thread))
            }
            Instance::Catalog(writer) => with_catalog_ports(thread, |ports| writer.step(ports)),
            Instance::CatalogQueue => catalog::trim_queue(&[DESTINATION.to_owned()], thread),
        }
    }
}

fn indexer_ports<'a>(thread: &'a Thread<'_>) -> indexer::Ports<'a> {
    indexer::Ports { index: thread, file_system: thread, clock: thread }
}

fn with_catalog_ports<T>(thread: &Thread<'_>, call: impl FnOnce(catalog::Ports<'_>) -> T) -> T {
    call(catalog::Ports {
        index: thread,
        destination: thread,
        details: thread,
        confirm_still_active: &|| thread.confirm_still_active(),
        clock: thread,
    })
}

fn runner_ports<'a>(thread: &'a Thread<'_>) -> runner::Ports<'a> {
    runner::Ports {
        index: thread,
        file_system: thread,
        actions: thread,
        coordinator: thread,
        archives: thread,
        clock: thread,
        purge: None,
    }
}
