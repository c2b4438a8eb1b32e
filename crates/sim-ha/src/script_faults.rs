//! Generates the behavior of each resource agent run: its duration and its faults.

use super::clock::{MILLI, SECOND};
use super::machines::Cause;
use super::outages::ProbeFault;
use super::scripts::ScriptStep;
use super::world::World;

/// The planned behavior of one script run.
pub(super) struct Plan {
    pub steps: Vec<(u64, ScriptStep)>,
    pub others: bool,
    pub stuck: bool,
    pub acts: bool,
}

impl World {
    /// Decides randomly whether the next script on a host misbehaves.
    fn misbehaves(&mut self, host: usize) -> bool {
        let faults = &self.scenario.faults;
        let possible = !self.faults_over && faults.scripts > 0 && faults.victims.contains(&host);
        let odds = faults.scripts;
        if !possible || !self.rng.scripts.one_in(odds) {
            return false;
        }

        // Record the trouble now, because a crash of the host leaves no trace of a stuck script.
        self.checker.hosts[host].script_trouble = Some(self.now);
        self.hosts[host].last_fault_at = self.now;
        true
    }

    fn usual_time(&mut self) -> u64 {
        let rng = &mut self.rng.scripts;
        if rng.one_in(3) { rng.between(500, 3000) * MILLI } else { rng.between(20, 400) * MILLI }
    }

    pub(super) fn plan_start(&mut self, host: usize, volume: &str) -> Plan {
        let time = self.usual_time() + self.delay_of_start();
        let keeps = self.hosts[host].keeps_processes;
        if !self.misbehaves(host) {
            let act = self.rng.scripts.below(time);
            let steps = vec![(act, ScriptStep::Act), (time, ScriptStep::Exit(None))];
            return Plan { steps, others: keeps, stuck: false, acts: true };
        }
        let kind = self.rng.scripts.below(6);
        self.report.script_faults[kind as usize] += 1;
        self.log_trace(format_args!("h{host}: the start of {volume} misbehaves (fault kind {kind})"));
        let rng = &mut self.rng.scripts;
        let mut others = false;
        let mut stuck = false;
        let mut acts = true;
        let steps = match kind {
            // The start is too slow.
            0 => {
                let time = rng.between(3, 40) * SECOND;
                vec![(rng.below(time), ScriptStep::Act), (time, ScriptStep::Exit(None))]
            }
            // The start fails, with or without having activated the resource.
            1 => {
                let code = *rng.pick(&[1, 1, 1, 2, 4, 5, 6, 9]).unwrap_or(&1);
                let mut steps = vec![(time, ScriptStep::Exit(Some(code)))];
                acts = code == 1 && rng.one_in(3);
                if acts {
                    steps.push((rng.below(time), ScriptStep::Act));
                }
                steps
            }
            // The start reports success but does nothing.
            2 => {
                acts = false;
                vec![(time, ScriptStep::Exit(Some(0)))]
            }
            // The start is stuck in the kernel.
            3 => {
                stuck = true;
                let exit = i32::from(rng.one_in(2));
                vec![(rng.between(1, 60) * SECOND, ScriptStep::Unstick { acts: rng.one_in(2), exit })]
            }
            // The start leaves a child process that activates the resource later.
            _ => {
                others = true;
                let code = i32::from(kind == 4);
                let later = time + rng.between(1, 30) * SECOND;
                let end = later + rng.below(5 * SECOND);
                vec![
                    (time, ScriptStep::Exit(Some(code))),
                    (later, ScriptStep::Act),
                    (end, ScriptStep::OthersEnd),
                ]
            }
        };
        Plan { steps, others, stuck, acts }
    }

    pub(super) fn plan_stop(&mut self, host: usize, volume: &str) -> Plan {
        let time = self.usual_time();
        self.hosts[host]
            .failing_probes
            .retain(|failing, fault| failing != volume || *fault == ProbeFault::Always);
        if self.is_in_use(host, volume) || self.hosts[host].suspended.contains(volume) {
            let steps = vec![(time, ScriptStep::Exit(Some(1)))];
            return Plan { steps, others: false, stuck: false, acts: false };
        }
        if !self.misbehaves(host) {
            let act = self.rng.scripts.below(time);
            let steps = vec![(act, ScriptStep::Act), (time, ScriptStep::Exit(None))];
            return Plan { steps, others: false, stuck: false, acts: true };
        }
        let kind = self.rng.scripts.below(5);
        self.report.script_faults[6 + kind as usize] += 1;
        self.log_trace(format_args!("h{host}: the stop of {volume} misbehaves (fault kind {kind})"));
        let rng = &mut self.rng.scripts;
        let mut others = false;
        let mut stuck = false;
        let mut acts = true;
        let steps = match kind {
            0 => {
                let time = rng.between(3, 40) * SECOND;
                vec![(rng.below(time), ScriptStep::Act), (time, ScriptStep::Exit(None))]
            }
            // The stop does nothing, and reports either failure or success.
            1 | 2 => {
                acts = false;
                vec![(time, ScriptStep::Exit(Some(i32::from(kind == 1))))]
            }
            3 => {
                stuck = true;
                vec![(rng.between(1, 60) * SECOND, ScriptStep::Unstick { acts: rng.one_in(2), exit: 0 })]
            }
            _ => {
                others = true;
                let later = time + rng.between(1, 30) * SECOND;
                vec![
                    (time, ScriptStep::Exit(Some(0))),
                    (later, ScriptStep::Act),
                    (later, ScriptStep::OthersEnd),
                ]
            }
        };
        Plan { steps, others, stuck, acts }
    }

    pub(super) fn plan_monitor(&mut self, host: usize, volume: &str) -> Plan {
        let time = self.rng.scripts.between(5, 200) * MILLI;
        let mut plan =
            Plan { steps: vec![(time, ScriptStep::Exit(None))], others: false, stuck: false, acts: false };

        let machine = &self.hosts[host];
        let has_failing_probe =
            machine.failing_probes.contains_key(volume) && !machine.active.contains_key(volume);
        if has_failing_probe || machine.suspended.contains(volume) {
            plan.steps = vec![(time, ScriptStep::Exit(Some(1)))];
            return plan;
        }
        if !self.misbehaves(host) || self.rng.scripts.one_in(2) {
            return plan;
        }
        let kind = self.rng.scripts.below(4);
        if kind == 3 && !self.may_report_inactive(host, volume) {
            return plan;
        }
        self.report.script_faults[11 + kind as usize] += 1;
        self.log_trace(format_args!("h{host}: a monitor of {volume} misbehaves (fault kind {kind})"));
        let rng = &mut self.rng.scripts;
        match kind {
            0 => plan.steps = vec![(rng.between(1, 20) * SECOND, ScriptStep::Exit(None))],
            // The monitor returns an error, regardless of the actual state.
            1 => plan.steps = vec![(time, ScriptStep::Exit(Some(*rng.pick(&[1, 9, 2, 190]).unwrap_or(&1))))],
            // The monitor reports "not running" for an active resource, as `heartbeat/ZFS` does for a faulted
            // pool.
            3 => plan.steps = vec![(time, ScriptStep::Exit(Some(7)))],
            _ => {
                plan.stuck = true;
                plan.steps =
                    vec![(rng.between(1, 60) * SECOND, ScriptStep::Unstick { acts: false, exit: 1 })];
            }
        }
        // Exit code 190 means "running". Use it only if the resource really is active, because the manager
        // could not detect that lie.
        if matches!(plan.steps.first(), Some((_, ScriptStep::Exit(Some(190)))))
            && !self.hosts[host].active.contains_key(volume)
        {
            plan.steps = vec![(time, ScriptStep::Exit(Some(1)))];
        }
        plan
    }

    /// Returns whether a monitor may falsely report an active volume as not running.
    ///
    /// The false report is not allowed if an earlier stop has also lied, or if an administrator started the
    /// volume, because the manager could not detect it. It is also not allowed for the disks of simulated
    /// file systems, because the server checks their mounts itself.
    fn may_report_inactive(&self, host: usize, volume: &str) -> bool {
        let machine = &self.hosts[host];
        let ordered = matches!(machine.active.get(volume), Some((Cause::Operation(_), _)));
        ordered && !machine.claimed.contains(volume) && self.disk_at(volume).is_none()
    }
}
