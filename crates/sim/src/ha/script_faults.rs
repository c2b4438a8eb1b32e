//! What is drawn for each run of a resource agent: how long it takes, and how it misbehaves.

use super::clock::{MILLI, SECOND};
use super::machines::Cause;
use super::scripts::ScriptStep;
use super::world::World;

/// How a script will behave.
pub(super) struct Plan {
    pub steps: Vec<(u64, ScriptStep)>,
    pub others: bool,
    pub stuck: bool,
    pub acts: bool,
}

impl World {
    /// Whether a script on a host shall misbehave now.
    fn misbehaves(&mut self, host: usize) -> bool {
        let faults = &self.scenario.faults;
        let possible = !self.calm && faults.scripts > 0 && faults.victims.contains(&host);
        let odds = faults.scripts;
        possible && self.rng.scripts.one_in(odds) && {
            self.hosts[host].touched = self.now;
            true
        }
    }

    fn usual_time(&mut self) -> u64 {
        let rng = &mut self.rng.scripts;
        if rng.one_in(3) { rng.between(500, 3000) * MILLI } else { rng.between(20, 400) * MILLI }
    }

    pub(super) fn plan_start(&mut self, host: usize, thing: &str) -> Plan {
        let time = self.usual_time() + self.delay_of_start();
        let keeps = self.hosts[host].keeps_processes;
        if !self.misbehaves(host) {
            let act = self.rng.scripts.below(time);
            let steps = vec![(act, ScriptStep::Act), (time, ScriptStep::Exit(None))];
            return Plan { steps, others: keeps, stuck: false, acts: true };
        }
        let kind = self.rng.scripts.below(6);
        self.report.script_faults[kind as usize] += 1;
        self.tell(format_args!("h{host}: the start of {thing} misbehaves: {kind}"));
        let rng = &mut self.rng.scripts;
        let mut others = false;
        let mut stuck = false;
        let mut acts = true;
        let steps = match kind {
            // Too slow.
            0 => {
                let time = rng.between(3, 40) * SECOND;
                vec![(rng.below(time), ScriptStep::Act), (time, ScriptStep::Exit(None))]
            }
            // It fails, and has done nothing, or everything.
            1 => {
                let code = *rng.pick(&[1, 1, 1, 2, 4, 5, 6, 9]).unwrap_or(&1);
                let mut steps = vec![(time, ScriptStep::Exit(Some(code)))];
                acts = code == 1 && rng.one_in(3);
                if acts {
                    steps.push((rng.below(time), ScriptStep::Act));
                }
                steps
            }
            // It says that it succeeded.
            2 => {
                acts = false;
                vec![(time, ScriptStep::Exit(Some(0)))]
            }
            // Stuck in the kernel.
            3 => {
                stuck = true;
                let exit = i32::from(rng.one_in(2));
                vec![(rng.between(1, 60) * SECOND, ScriptStep::Unstick { acts: rng.one_in(2), exit })]
            }
            // It leaves a child behind that acts later.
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

    pub(super) fn plan_stop(&mut self, host: usize, thing: &str) -> Plan {
        let time = self.usual_time();
        if self.is_in_use(host, thing) {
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
        self.judge.hosts[host].stop_trouble = Some(self.now);
        self.tell(format_args!("h{host}: the stop of {thing} misbehaves: {kind}"));
        let rng = &mut self.rng.scripts;
        let mut others = false;
        let mut stuck = false;
        let mut acts = true;
        let steps = match kind {
            0 => {
                let time = rng.between(3, 40) * SECOND;
                vec![(rng.below(time), ScriptStep::Act), (time, ScriptStep::Exit(None))]
            }
            // It fails and did nothing, or says that it succeeded and did nothing.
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

    pub(super) fn plan_monitor(&mut self, host: usize, thing: &str) -> Plan {
        let time = self.rng.scripts.between(5, 200) * MILLI;
        let mut plan =
            Plan { steps: vec![(time, ScriptStep::Exit(None))], others: false, stuck: false, acts: false };
        if !self.misbehaves(host) || self.rng.scripts.one_in(2) {
            return plan;
        }
        let kind = self.rng.scripts.below(4);
        if kind == 3 && !self.can_be_denied(host, thing) {
            return plan;
        }
        self.report.script_faults[11 + kind as usize] += 1;
        self.tell(format_args!("h{host}: a look at {thing} misbehaves: {kind}"));
        let rng = &mut self.rng.scripts;
        match kind {
            0 => plan.steps = vec![(rng.between(1, 20) * SECOND, ScriptStep::Exit(None))],
            // An error, whatever is true.
            1 => plan.steps = vec![(time, ScriptStep::Exit(Some(*rng.pick(&[1, 9, 2, 190]).unwrap_or(&1))))],
            // As `heartbeat/ZFS` of a faulted pool.
            3 => plan.steps = vec![(time, ScriptStep::Exit(Some(7)))],
            _ => {
                plan.stuck = true;
                plan.steps =
                    vec![(rng.between(1, 60) * SECOND, ScriptStep::Unstick { acts: false, exit: 1 })];
            }
        }
        // A code that says "running" must be true, or nobody could ever know.
        if matches!(plan.steps.first(), Some((_, ScriptStep::Exit(Some(190)))))
            && !self.hosts[host].active.contains_key(thing)
        {
            plan.steps = vec![(time, ScriptStep::Exit(Some(1)))];
        }
        plan
    }

    /// Whether a monitor may say that something does not run although it does: nobody could know better if its stop had lied
    /// before, or if nobody but an administrator has started it. Whether a disk is mounted its server sees itself.
    fn can_be_denied(&self, host: usize, thing: &str) -> bool {
        let machine = &self.hosts[host];
        let ordered = matches!(machine.active.get(thing), Some((Cause::Order(_), _)));
        ordered && !machine.claimed.contains(thing) && self.disk_at(thing).is_none()
    }
}
