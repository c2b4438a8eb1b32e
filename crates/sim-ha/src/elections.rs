//! Drives the leader election of managers that share etcd: the I/O around a standby and a leader.

use coordinatool_ha_core::election::etcd::{Error, Response};
use coordinatool_ha_core::election::{LocalCopy, Member, Output, Standby, resign, restore};
use coordinatool_ha_core::engine::LostState;
use coordinatool_ha_model::state::{State, log};
use coordinatool_sim_common::violation::GeneralCheck;

use super::clock::SECOND;
use super::journals::File;
use super::world::{ManagerTask, Task, World};

impl World {
    pub(super) fn stand_by(&mut self, number: usize, lease: std::time::Duration, copy: &State) {
        let manager = &mut self.managers[number];
        let me = Member { run: manager.run, host: format!("m{number}"), address: None };
        manager.standby = Some(Standby::new(me, lease, LocalCopy::of(copy)));
        self.drive_standby(number);
    }

    pub(super) fn drive_standby(&mut self, number: usize) {
        let manager = &mut self.managers[number];
        let Some(standby) = &mut manager.standby else { return };
        match (standby.request(manager.clock.mono(self.now)), manager.clock.reaches(standby.next_deadline()))
        {
            (Some(request), _) => self.send_etcd_request(number, request),
            (None, due) => {
                self.on_manager(number, due.unwrap_or(0).saturating_sub(self.now), ManagerTask::Wake)
            }
        }
    }

    pub(super) fn etcd_answered(&mut self, number: usize, answer: Result<Response, Error>) {
        let manager = &mut self.managers[number];
        let now = manager.clock.now(self.now);
        let leading =
            manager.process.as_mut().and_then(|process| Some((process.leader.as_mut()?, &process.engine)));
        let outputs = match (&mut manager.standby, leading) {
            (Some(standby), _) => standby.answered(now.mono, answer).into_iter().collect(),
            (_, Some((leader, engine)))
                if answer.is_ok() && leader.has_standby() && engine.is_cut_off(now) =>
            {
                vec![Output::Deposed("cannot reach any host")]
            }
            (_, Some((leader, _))) => leader.answered(now.mono, answer),
            (None, None) => return,
        };
        outputs.into_iter().for_each(|output| self.deliver_output(number, output));
        self.drive_standby(number);
        self.drive_manager(number);
    }

    fn deliver_output(&mut self, number: usize, output: Output) {
        let manager = &mut self.managers[number];
        match output {
            Output::ReplaceCopy(lines) => manager.file = File::new(lines),
            Output::ExtendCopy(lines) => {
                manager.file.current.extend(lines);
                manager.file.synced(manager.file.length());
            }
            Output::Elected(stored) => self
                .take_over(number, &stored)
                .unwrap_or_else(|why| self.fail(GeneralCheck::NoUnexpectedError, why)),
            Output::Confirmed(effect) => self.manager_effect(number, effect),
            Output::Stored(commit) => {
                self.check_stored(number);
                self.commit_stored(number, commit);
            }
            Output::Failing(why) => {
                let now = manager.clock.now(self.now);
                manager.process.iter_mut().for_each(|process| process.gate.failed(now, why.clone()));
            }
            Output::Deposed(why) => {
                let request = resign(manager.run);
                self.log_trace(format_args!("manager {number}: {why}"));
                self.kill_manager(number);
                self.send_etcd_request(number, request);
                self.follow_restored_leader();
                self.after(SECOND, Task::StartManager { manager: number });
            }
        }
    }

    /// A restore of etcd can give the lead back to a manager that is still running, without an election.
    fn follow_restored_leader(&mut self) {
        let mut managers = self.managers.iter();
        if let Some(leader) =
            managers.position(|manager| manager.process.is_some() && self.leads(manager.run))
        {
            self.leader = leader;
        }
    }

    fn take_over(&mut self, number: usize, stored: &[u8]) -> Result<(), String> {
        let copy = log::recover(&self.managers[number].file.current)?.state;
        let state = restore(stored, copy.clone(), "sim")?;
        self.check_election(number, &copy, &state);
        self.report.elections += 1;
        let leader = self.managers[number].standby.take().map(|standby| standby.into_leader(&state));
        let stored = self.configurations.iter().find(|config| config.source == state.configuration);
        let config = stored.unwrap_or(&self.managers[number].config).clone();
        self.lead(number, config, (state, LostState::No), leader);
        Ok(())
    }
}
