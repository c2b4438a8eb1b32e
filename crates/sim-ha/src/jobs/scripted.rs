//! Runs sequences of events that few seeds produce. The checkers judge them like any other run.

use coordinatool_ha_api::jobs::status::JobState;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};

use super::plan::{FS_NAME, PlannedJob, site_with_draft};
use super::tasks::Window;
use crate::clock::{MILLI, SECOND};
use crate::world::World;

/// Longer than any scenario.
const NEVER: u64 = 3600 * SECOND;

impl World {
    /// Starts a site, and waits until its targets run. Also returns a draft with another OST.
    fn in_production() -> (Self, FileSystem) {
        let (mut scenario, draft, disks) = site_with_draft();
        (scenario.net_delay, scenario.sync_delay) = (MILLI, MILLI);
        scenario.fault_period = NEVER;
        // The checker must expect commands, but only the test sends them.
        scenario.faults.operator = NEVER;

        let mut world = Self::new(1, scenario, false);
        world.jobs.facts.owners = disks.iter().flat_map(|disk| disk.registered.clone()).collect();
        world.jobs.disks = disks;
        world.wait_until(&|world| (0..draft.targets.len() - 1).all(|disk| world.is_served(disk)));
        world.wait(10);
        (world, draft)
    }

    /// Like [`Self::in_production`], but then stops the OST, and returns it.
    fn with_stopped_ost() -> (Self, Target) {
        let (mut world, mut draft) = Self::in_production();
        let ost = draft.targets.remove(draft.targets.len() - 2);
        world.command(world.leader, Command::Stop { target: ost.name.clone() });
        world.wait(15);
        (world, ost)
    }

    #[track_caller]
    fn wait_until(&mut self, is_done: &dyn Fn(&Self) -> bool) {
        let deadline = self.now + 300 * SECOND;
        self.run_until(&|world| is_done(world) || world.now > deadline).unwrap();
        assert!(is_done(self), "the awaited state is never reached:\n{}", self.describe_problems());
    }

    #[track_caller]
    fn wait(&mut self, seconds: u64) {
        let end = self.now + seconds * SECOND;
        self.wait_until(&|world| world.now >= end);
    }

    fn submit(&mut self, order: JobOrder, system: Option<FileSystem>) {
        self.submit_job(PlannedJob { order, system }, "scripted".to_owned());
    }

    fn host_with_task_in(&self, window: Window) -> Option<usize> {
        self.tasks().find(|(.., task)| task.at.is_some_and(|(_, at)| at == window)).map(|(host, ..)| host)
    }

    fn has_job(&self, state: JobState) -> bool {
        self.commands().any(|command| command.jobs.iter().any(|job| job.state == state))
    }
}

#[test]
fn a_check_whose_host_crashes_is_repeated() {
    let (mut world, ost) = World::with_stopped_ost();
    world.submit(JobOrder::Check { target: ost.name, repair: true }, None);

    world.wait_until(&|world| world.host_with_task_in(Window::Offline).is_some());
    let host = world.host_with_task_in(Window::Offline).unwrap();
    world.reset_host(host, "its kernel crashed");

    world.wait_until(&|world| world.has_job(JobState::Done));
    assert_eq!(world.jobs.report.offline, 1, "e2fsck must have run to its end once");
}

#[test]
fn a_check_waits_for_a_start_that_has_not_mounted_the_target_yet() {
    let (mut world, ost) = World::with_stopped_ost();
    world.command(world.leader, Command::Start { target: ost.name.clone() });
    world.wait_until(&|world| world.hosts.iter().any(|host| host.is_starting(&ost.device)));
    world.delay_scripts(4 * SECOND);

    // The hosts' lists of devices do not show the start.
    world.command(world.leader, Command::Stop { target: ost.name.clone() });
    world.submit(JobOrder::Check { target: ost.name, repair: true }, None);

    world.wait_until(&|world| world.has_job(JobState::Done) || world.has_job(JobState::Failed));
}

#[test]
fn a_host_that_begins_to_see_and_use_the_disk_during_a_pause_stops_the_job() {
    let (mut world, draft) = World::in_production();
    let disk = draft.targets.len() - 1;
    let third = (0..3).find(|host| !draft.targets[disk].hosts.contains(&world.hosts[*host].id)).unwrap();
    world.jobs.disks[disk].seen_by.remove(&third);

    world.submit(JobOrder::Extend(FS_NAME.to_owned()), Some(draft));
    world.wait_until(&|world| world.host_with_task_in(Window::Formatting).is_some());
    world.steer(Steering::Pause);
    world.wait(20);

    world.jobs.disks[disk].seen_by.insert(third);
    world.jobs.disks[disk].held_by = Some(third);
    world.wait(60);

    world.steer(Steering::Resume);
    world.wait_until(&|world| world.has_job(JobState::Failed));
}
