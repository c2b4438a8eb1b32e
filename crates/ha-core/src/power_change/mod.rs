//! One attempt to change or query the power state of a host.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::config::{FenceDevice, FenceLevel};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, Goal, Step, Verdict};

/// One attempt to reach a power goal, using the host's fence levels in order. The caller executes one step at
/// a time and passes the answer back.
///
/// For [`Goal::Off`], each level is tried as follows:
/// 1. Call `status` on all its devices. If all report off, the attempt succeeds without switching anything.
/// 2. Call `off` on each device that is not off. Before the first `off` of the attempt, wait for the longest
///    `delay` of these devices.
/// 3. Call `status` on all devices again, regardless of the result of `off`: first immediately, then with
///    growing pauses until all report off. If every `off` reported success, this continues for
///    [`PowerChange::VERIFY`]. Otherwise it is done once.
/// 4. If not all devices report off, pause and repeat from step 1. This requires a device that is not off and
///    has `attempts` left, and is limited by the largest `attempts` of the level. Then continue with the next
///    level. Switched devices are not switched back.
///
/// A device without a `status` action ([`DeviceAnswer::Unsupported`]) never provides proof. If its level has
/// other devices, it is called before them, and its failure fails the level (`fence_heuristics_ping`). If it
/// is alone, it is called once and the next level follows. That happens immediately, or after the device's
/// `timeout` if `fence_kdump` reports that the host is writing a crash dump.
///
/// [`Goal::On`] works the same way with `on`, using the responding devices of the first level. A later level
/// may be the outlets that supply the host and its BMC, so the earlier levels are tried again once it is on.
/// If it was switched, they get `BMC_BOOT_TIMEOUT` to respond. The attempt fails if one of them keeps
/// reporting off.
///
/// For [`Goal::Status`], the first level whose devices all respond decides. If they disagree, the host counts
/// as on.
///
/// A `status` result from before a device was switched is ignored, and so is a failed `status`. The exit code
/// of `off` is never a proof.
///
/// The attempt ends within [`PowerChange::budget`] of its first step, even if the caller stalls. No call is
/// made that could outlive this deadline, even if this process is killed ([`PowerChange::AFTERLIFE`]). The
/// caller must limit each call to its device's `timeout`.
#[derive(Debug, Clone)]
pub struct PowerChange {
    levels: Vec<FenceLevel>,
    goal: Goal,
    /// No call may run beyond this time. The first step sets it unless [`Self::ending_by`] already has.
    deadline: Option<Mono>,
    level: usize,
    /// How many rounds of switching the current level has had.
    attempt: u32,
    /// The state of each device of the current level.
    devices: Vec<Device>,
    phase: Phase,
    /// The device index and action of the call that is awaiting its answer.
    called: Option<(usize, DeviceAction)>,
    delayed: bool,
    acted: bool,
    /// Until this time, a host that is writing a crash dump is not powered off.
    spared_until: Mono,
    /// A description of each level that has failed.
    report: Vec<String>,
    /// The first level that has a `status` action and has failed.
    first_failed_level: Option<usize>,
    recheck: Option<Recheck>,
    verdict: Option<Verdict>,
}

/// The second pass of a power-on. After a later fence level has reported the power as on, this pass retries
/// the earlier levels, which had failed.
#[derive(Debug, Clone, Copy)]
struct Recheck {
    /// The fence level that reports the power as on. Only the levels before this one are tried again.
    powered_level: usize,
    /// Until this time, a level that does not respond may be a BMC that is booting.
    boot_deadline: Mono,
    /// One of the levels that were tried again has failed again, and reports that the host is off.
    is_host_off: bool,
}

#[derive(Debug, Clone, Default)]
struct Device {
    /// The result of the device's last `status` call since it was switched.
    power: Option<Power>,
    /// How often the device was switched.
    tries: u32,
    /// The device's last answer to `off` or `on`, for the report.
    switched: Option<String>,
    /// The device's last answer to `status`, for the report.
    status: Option<String>,
    /// The device does not support `status`.
    lacks_status: bool,
    /// The device reported success for its last `off` or `on`.
    reported_success: bool,
}

impl Device {
    /// Returns true if this device has no `status` action and its call has failed. Such a device is only a
    /// precondition: the other devices of its level are switched only if its call succeeds.
    fn has_failed_precondition(&self) -> bool {
        self.lacks_status && self.tries > 0 && !self.reported_success
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Power {
    On,
    Off,
}

#[derive(Debug, Clone)]
enum Phase {
    /// Call `status` on each device, starting at index `next`.
    Query { next: usize },
    /// Call `off` or `on` on each device that needs it, starting at index `next`. `failed` is set if one of
    /// these calls failed.
    Switch { next: usize, failed: bool },
    /// Call `status` on each device until one is not in the desired state.
    Verify { next: usize, round: Round },
    /// Wait until `until`, then enter the phase `then`.
    Pause { until: Mono, then: Box<Phase> },
    /// The current level is exhausted.
    NextLevel,
}

/// The timing of the verification rounds.
#[derive(Debug, Clone, Copy)]
struct Round {
    /// No round begins after this time.
    until: Mono,
    /// The pause after the current round.
    pause: Duration,
}

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);
/// How long a BMC may take to respond after its outlets were switched on.
const BMC_BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const BMC_BOOT_PAUSE: Duration = Duration::from_secs(10);
/// This fence agent succeeds as soon as the host's crash kernel reports that it is writing a dump
/// (fence_kdump(8)).
const KDUMP_AGENT: &str = "fence_kdump";
/// A device's error message is truncated to this many characters in a report.
const MAX_MESSAGE_CHARS: usize = 300;

impl PowerChange {
    /// How long `status` is polled after a successful `off` or `on` before the device counts as failed.
    pub const VERIFY: Duration = Duration::from_secs(20);

    /// How long a call can outlive its timeout if this process is killed during the call.
    pub const AFTERLIFE: Duration = Duration::from_secs(2);

    /// The fixed margin that [`PowerChange::budget`] adds for a slow caller, on top of one eighth of the
    /// total.
    const SLACK: Duration = Duration::from_secs(10);

    /// Creates an attempt to reach `goal` with these fence levels.
    pub fn new(levels: Vec<FenceLevel>, goal: Goal) -> Self {
        let level = levels.iter().position(|level| !level.devices.is_empty());
        let devices = level.map_or(0, |level| levels[level].devices.len());
        Self {
            goal,
            deadline: None,
            level: level.unwrap_or(levels.len()),
            levels,
            attempt: 0,
            devices: vec![Device::default(); devices],
            phase: Phase::Query { next: 0 },
            called: None,
            delayed: false,
            acted: false,
            spared_until: Mono(0),
            report: Vec::new(),
            first_failed_level: None,
            recheck: None,
            verdict: None,
        }
    }

    /// Sets a fixed deadline that no call outlives, even if the first step is late. Use this when a stored
    /// intent states the end of the attempt. The deadline should be [`PowerChange::budget`] after the planned
    /// first step.
    pub fn ending_by(mut self, deadline: Mono) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Returns the fence levels that the attempt was created with.
    pub fn levels(&self) -> &[FenceLevel] {
        &self.levels
    }

    /// Returns true if a power-on has ended with only a fallback level reporting the power as on. The earlier
    /// levels have not confirmed that report.
    pub(crate) fn has_unconfirmed_level(&self) -> bool {
        self.recheck.is_some_and(|recheck| self.level == recheck.powered_level)
    }

    pub(crate) fn current_level(&self) -> Option<&FenceLevel> {
        self.levels.get(self.level)
    }

    /// Returns true once this attempt has called `off` or `on`.
    pub(crate) fn has_acted(&self) -> bool {
        self.acted
    }

    /// Returns true if an "off" from the call in progress would be a proof, although its device has not just reported
    /// a successful power-off.
    pub(crate) fn would_prove_off_without_switch(&self) -> bool {
        self.goal != Goal::On && self.called.is_some_and(|(index, _)| !self.devices[index].reported_success)
    }

    /// Returns the name of the first device of the current level, which identifies that level.
    pub(crate) fn leading_device(&self) -> Option<&str> {
        Some(&self.current_level()?.devices.first()?.name)
    }

    /// Returns true if this is a power query that has got no answer from the level of `device`, and has gone on
    /// to a later level.
    pub(crate) fn is_query_that_skipped(&self, device: &str) -> bool {
        let mut skipped = self.levels.iter().take(self.level).flat_map(|level| &level.devices);
        self.goal == Goal::Status && skipped.any(|skipped| skipped.name == device)
    }

    /// Returns an upper bound on the time from the first step to the end of the last call, for use in a
    /// fencing intent. `begin_call` enforces it: if the caller stalls, a call that could end later is not
    /// made. A responsive caller never reaches the bound.
    pub fn budget(&self) -> Duration {
        let mut sum = Duration::ZERO;
        for level in &self.levels {
            if level.devices.is_empty() {
                continue;
            }

            let timeouts = level.devices.iter().map(|device| device.timeout);
            let one_call_each = timeouts.fold(Duration::ZERO, Duration::saturating_add);
            sum = sum.saturating_add(match self.goal {
                Goal::Status => one_call_each,
                Goal::Off | Goal::On => {
                    // Each attempt calls every device three times: to query, to switch and to verify. It also
                    // polls for the result, and pauses before the next attempt.
                    let polling_and_pause = Self::VERIFY + LONGEST_PAUSE;
                    let attempt = one_call_each.saturating_mul(3).saturating_add(polling_and_pause);
                    attempt.saturating_mul(most_attempts(level))
                }
            });

            if self.goal == Goal::Off {
                // Only one level applies its delay, but it is not known in advance which one.
                sum = sum.saturating_add(longest_delay(level.devices.iter().map(|device| &**device)));
            }
        }

        // A power-on can try a level twice, and wait for a BMC in between.
        if self.goal == Goal::On && self.levels.len() > 1 {
            sum = sum.saturating_mul(2).saturating_add(BMC_BOOT_TIMEOUT + BMC_BOOT_PAUSE);
        }

        // Add a margin, in case the caller is slow to execute the steps.
        sum.saturating_add(sum / 8).saturating_add(Self::SLACK)
    }

    /// Returns the next step. `answer` is the result of the last [`Step::Call`], or `None` for the first step
    /// and after a [`Step::Wait`].
    ///
    /// If the caller returns from a wait too early, it gets the same wait again. A missing answer to a call
    /// counts as a timeout. An unexpected answer is ignored.
    pub fn step(&mut self, now: Mono, answer: Option<DeviceAnswer>) -> Step {
        let deadline = *self.deadline.get_or_insert(now + self.budget());
        if self.level == self.levels.len() && self.verdict.is_none() {
            self.verdict = Some(Verdict::Failed("no fence device is configured for this host".to_owned()));
        }
        if let Some(verdict) = &self.verdict {
            return Step::Over(verdict.clone());
        }

        if let Some((device, action)) = self.called.take() {
            self.record_answer(device, action, answer.unwrap_or(DeviceAnswer::TimedOut));
        }

        loop {
            match self.advance(now) {
                None => {}
                Some(Step::Call { device, action, .. }) => {
                    return self.begin_call(now, deadline, device, action);
                }
                Some(Step::Over(verdict)) => return self.finish(verdict),
                Some(wait @ Step::Wait(_)) => return wait,
            }
        }
    }

    /// Returns the step that calls a device, or fails the attempt if too little time is left.
    fn begin_call(&mut self, now: Mono, deadline: Mono, index: usize, action: DeviceAction) -> Step {
        // Make no call that could outlive the deadline. After the deadline, a manager may start resources on
        // the host again, and a late `off` would power the host off.
        let device = self.device(index);
        if now + device.timeout + Self::AFTERLIFE > deadline {
            let too_late = format!("{}: not enough time left to call {}", device.name, action_name(action));
            self.report.push(self.level_report());
            self.report.push(too_late);
            return self.finish(Verdict::Failed(self.report_text()));
        }

        // Switching a device invalidates its earlier status.
        if matches!(action, DeviceAction::Off | DeviceAction::On) {
            let device = &mut self.devices[index];
            device.power = None;
            if !device.lacks_status {
                device.status = None;
            }
            device.tries += 1;
            self.acted = true;
        }

        self.called = Some((index, action));
        self.call(index, action)
    }

    fn finish(&mut self, verdict: Verdict) -> Step {
        if matches!(verdict, Verdict::Off { .. }) {
            assert!(
                self.all_report(Power::Off),
                "a host counts as off only if every device of the fencing level reports off"
            );
        }
        self.verdict = Some(verdict.clone());
        Step::Over(verdict)
    }

    /// Records a device's answer.
    fn record_answer(&mut self, index: usize, action: DeviceAction, answer: DeviceAnswer) {
        let device = &mut self.devices[index];
        if action == DeviceAction::Status {
            device.power = match answer {
                DeviceAnswer::On => Some(Power::On),
                DeviceAnswer::Off => Some(Power::Off),
                _ => None,
            };
            device.lacks_status |= answer == DeviceAnswer::Unsupported;
            device.status = Some(describe_answer(&answer));
            return;
        }

        device.switched = Some(describe_answer(&answer));
        device.reported_success = answer == DeviceAnswer::Done;
        if answer != DeviceAnswer::Done
            && let Phase::Switch { failed, .. } = &mut self.phase
        {
            *failed = true;
        }
    }

    /// Advances the state machine once. Returns the next step, or `None` if only the phase changed.
    fn advance(&mut self, now: Mono) -> Option<Step> {
        match self.phase.clone() {
            Phase::Query { next } if next < self.devices.len() => self.query(next),
            Phase::Query { .. } => self.all_queried(now),
            Phase::Pause { until, .. } if now < until => Some(Step::Wait(until)),
            Phase::Pause { then, .. } => self.go_to(*then),
            Phase::Switch { next, failed } => self.switch(now, next, failed),
            Phase::Verify { next, round } => self.verify(now, next, round),
            Phase::NextLevel => self.next_level(),
        }
    }

    fn query(&mut self, index: usize) -> Option<Step> {
        self.phase = Phase::Query { next: index + 1 };
        if self.devices[index].lacks_status {
            return None;
        }
        Some(self.call(index, DeviceAction::Status))
    }

    /// Continues the `off` or `on` calls at the device `next`. `failed` is set if an earlier one has failed.
    fn switch(&mut self, now: Mono, next: usize, failed: bool) -> Option<Step> {
        if self.devices.iter().any(Device::has_failed_precondition) {
            return self.next_level();
        }

        if let Some(index) = (next..self.devices.len()).find(|&index| self.needs_switching(index)) {
            self.phase = Phase::Switch { next: index + 1, failed };
            let action = if self.goal == Goal::On { DeviceAction::On } else { DeviceAction::Off };
            return Some(self.call(index, action));
        }

        // No device of this level has a `status` action, so the level cannot prove the power state. If the
        // host is writing a crash dump, wait before the next level powers it off.
        if self.devices.iter().all(|device| device.lacks_status) {
            return self.pause(self.spared_until, Phase::NextLevel);
        }

        // A failed call may still have switched the power, so verify once even then.
        let until = if failed { now } else { now + Self::VERIFY };
        self.go_to(Phase::Verify { next: 0, round: Round { until, pause: FIRST_PAUSE } })
    }

    /// Changes the phase without producing a step.
    fn go_to(&mut self, phase: Phase) -> Option<Step> {
        self.phase = phase;
        None
    }

    fn pause(&mut self, until: Mono, then: Phase) -> Option<Step> {
        self.go_to(Phase::Pause { until, then: Box::new(then) })
    }

    /// Decides how to continue after all devices of the level have been queried.
    fn all_queried(&mut self, now: Mono) -> Option<Step> {
        let responding = self.devices.iter().filter(|device| device.power.is_some()).count();
        match self.goal {
            Goal::Status if responding == self.devices.len() => Some(Step::Over(self.observed_verdict())),
            Goal::Status => self.next_level(),
            Goal::Off if self.all_report(Power::Off) => Some(Step::Over(self.observed_verdict())),
            Goal::On if responding == 0 && self.may_be_booting(now) => {
                self.pause(now + BMC_BOOT_PAUSE, Phase::Query { next: 0 })
            }
            Goal::On if responding == 0 && !self.has_switched() => self.next_level(),
            Goal::On if self.is_goal_reached() => self.level_is_on(now),
            Goal::Off | Goal::On if self.may_switch() => self.begin_switching(now),
            Goal::Off | Goal::On => self.next_level(),
        }
    }

    /// Returns whether the current level may be a BMC that has only just got power.
    fn may_be_booting(&self, now: Mono) -> bool {
        self.has_status()
            && !self.has_switched()
            && self.recheck.is_some_and(|recheck| now < recheck.boot_deadline)
    }

    /// Ends a power-on whose current level is on, unless earlier levels must be tried again.
    fn level_is_on(&mut self, now: Mono) -> Option<Step> {
        let (Some(first_failed), None) = (self.first_failed_level, self.recheck) else {
            return Some(Step::Over(Verdict::On));
        };

        let boot_deadline = if self.has_switched() { now + BMC_BOOT_TIMEOUT } else { now };
        self.recheck = Some(Recheck { powered_level: self.level, boot_deadline, is_host_off: false });
        self.report = vec![self.level_report()];
        self.enter_level(first_failed)
    }

    /// Begins a round of `off` or `on` calls.
    fn begin_switching(&mut self, now: Mono) -> Option<Step> {
        self.attempt += 1;
        let kdump_devices =
            self.levels[self.level].devices.iter().filter(|device| device.agent == KDUMP_AGENT);
        self.spared_until = now + kdump_devices.map(|device| device.timeout).max().unwrap_or_default();

        // The configured delay applies only once, before the first `off`.
        let switching = Phase::Switch { next: 0, failed: false };
        if self.goal == Goal::Off && !self.delayed {
            self.delayed = true;
            let to_switch = (0..self.devices.len()).filter(|&index| self.needs_switching(index));
            let delay = longest_delay(to_switch.map(|index| self.device(index)));
            return self.pause(now + delay, switching);
        }
        self.go_to(switching)
    }

    /// Continues the `status` calls that follow `off` or `on`, at the device `next`. A round of calls ends at
    /// the first device that is not in the desired state.
    fn verify(&mut self, now: Mono, next: usize, round: Round) -> Option<Step> {
        if self.devices.get(next).is_some_and(|device| device.lacks_status) {
            return self.go_to(Phase::Verify { next: next + 1, round });
        }

        // Check the answer of the previous call, which queried the device at `next - 1`.
        let as_wanted = next == 0 || self.is_as_wanted(next - 1);
        if as_wanted && next < self.devices.len() {
            self.phase = Phase::Verify { next: next + 1, round };
            return Some(self.call(next, DeviceAction::Status));
        }
        if as_wanted && self.is_goal_reached() {
            return match self.goal {
                Goal::On => self.level_is_on(now),
                Goal::Off | Goal::Status => Some(Step::Over(self.observed_verdict())),
            };
        }
        self.retry_after_failed_round(now, round)
    }

    /// Decides what follows a round of `status` calls that has not shown the desired state: another round
    /// until `round.until`, then another attempt of this level, and finally the next level.
    fn retry_after_failed_round(&mut self, now: Mono, round: Round) -> Option<Step> {
        // A device can take a while to switch, so query again after a pause.
        if now < round.until {
            let at = (now + round.pause).min(round.until);
            let pause = (round.pause * 2).min(LONGEST_PAUSE);
            return self.pause(at, Phase::Verify { next: 0, round: Round { pause, ..round } });
        }

        if self.may_switch() {
            // The pause doubles with each attempt.
            let backoff = (FIRST_PAUSE * (1 << (self.attempt - 1).min(4))).min(LONGEST_PAUSE);
            return self.pause(now + backoff, Phase::Query { next: 0 });
        }
        self.next_level()
    }

    fn next_level(&mut self) -> Option<Step> {
        self.report.push(self.level_report());
        if self.has_status() {
            self.first_failed_level.get_or_insert(self.level);
        }
        let is_off = self.all_report(Power::Off);

        let next = (self.level + 1..self.levels.len()).find(|&level| !self.levels[level].devices.is_empty());
        let Some(next) = next else {
            return Some(Step::Over(Verdict::Failed(self.report_text())));
        };

        if let Some(recheck) = &mut self.recheck {
            recheck.is_host_off |= is_off;
            if next == recheck.powered_level {
                self.level = next;
                let verdict =
                    if recheck.is_host_off { Verdict::Failed(self.report_text()) } else { Verdict::On };
                return Some(Step::Over(verdict));
            }
        }
        self.enter_level(next)
    }

    fn enter_level(&mut self, level: usize) -> Option<Step> {
        self.level = level;
        self.attempt = 0;
        self.devices = vec![Device::default(); self.levels[self.level].devices.len()];
        self.go_to(Phase::Query { next: 0 })
    }

    /// Returns the device of a [`Step::Call`], as it was configured when the attempt began.
    pub fn called_device(&self, level: usize, device: usize) -> Option<&Arc<FenceDevice>> {
        self.levels.get(level)?.devices.get(device)
    }

    fn call(&self, device: usize, action: DeviceAction) -> Step {
        Step::Call { level: self.level, device, action }
    }

    fn device(&self, index: usize) -> &FenceDevice {
        &self.levels[self.level].devices[index]
    }

    fn all_report(&self, power: Power) -> bool {
        let mut with_status = self.devices.iter().filter(|device| !device.lacks_status).peekable();
        with_status.peek().is_some() && with_status.all(|device| device.power == Some(power))
    }

    /// Returns true if a device of the current level supports `status`.
    fn has_status(&self) -> bool {
        self.devices.iter().any(|device| !device.lacks_status)
    }

    /// Returns true if any device of the current level was switched.
    fn has_switched(&self) -> bool {
        self.devices.iter().any(|device| device.tries > 0)
    }

    fn is_as_wanted(&self, index: usize) -> bool {
        let power = self.devices[index].power;
        match self.goal {
            Goal::Off if self.devices[index].lacks_status => self.devices[index].reported_success,
            Goal::Off => power == Some(Power::Off),
            // Ignore a device that does not respond and was not switched.
            Goal::On => power == Some(Power::On) || power.is_none() && self.devices[index].tries == 0,
            Goal::Status => true,
        }
    }

    /// Returns true if the devices of the current level report the desired state.
    fn is_goal_reached(&self) -> bool {
        match self.goal {
            Goal::Off => self.all_report(Power::Off),
            Goal::On => {
                self.devices.iter().any(|device| device.power == Some(Power::On))
                    && (0..self.devices.len()).all(|index| self.is_as_wanted(index))
            }
            Goal::Status => false,
        }
    }

    /// Returns true if the current level may be switched again: the level has attempts left, and so does a
    /// device that needs switching.
    fn may_switch(&self) -> bool {
        self.attempt < most_attempts(&self.levels[self.level])
            && (0..self.devices.len()).any(|index| self.needs_switching(index))
    }

    fn needs_switching(&self, index: usize) -> bool {
        let left = self.devices[index].tries < attempts(self.device(index));
        left && !self.is_as_wanted(index)
    }

    fn observed_verdict(&self) -> Verdict {
        if self.all_report(Power::Off) { Verdict::Off { acted: self.acted } } else { Verdict::On }
    }

    /// Formats the answers of the current level's devices for the report.
    fn level_report(&self) -> String {
        let action = if self.goal == Goal::On { "on" } else { "off" };
        let mut reports = Vec::new();
        for (index, device) in self.devices.iter().enumerate() {
            let mut report = format!("{}:", self.device(index).name);
            if let Some(switched) = &device.switched {
                report += &format!(" {action}: {switched},");
            }
            reports.push(report + " status: " + device.status.as_deref().unwrap_or("not queried"));
        }
        reports.join("; ")
    }

    fn report_text(&self) -> String {
        self.report.join("; ")
    }
}

fn attempts(device: &FenceDevice) -> u32 {
    device.attempts.max(1)
}

fn most_attempts(level: &FenceLevel) -> u32 {
    level.devices.iter().map(|device| attempts(device)).max().unwrap_or(1)
}

fn longest_delay<'a>(devices: impl Iterator<Item = &'a FenceDevice>) -> Duration {
    devices.map(|device| device.delay).max().unwrap_or_default()
}

fn action_name(action: DeviceAction) -> &'static str {
    match action {
        DeviceAction::Status => "status",
        DeviceAction::Off => "off",
        DeviceAction::On | DeviceAction::Unfence => "on",
        DeviceAction::Monitor => "monitor",
        DeviceAction::Identify => "identify",
    }
}

fn describe_answer(answer: &DeviceAnswer) -> String {
    match answer {
        DeviceAnswer::Done => "done".to_owned(),
        DeviceAnswer::On => "on".to_owned(),
        DeviceAnswer::Off => "off".to_owned(),
        DeviceAnswer::OffWithoutWord => "exit code 2 without `Status: OFF`".to_owned(),
        DeviceAnswer::Unsupported => "not supported".to_owned(),
        DeviceAnswer::Failed(text) if text.is_empty() => "failed".to_owned(),
        DeviceAnswer::Failed(text) => {
            format!("failed ({})", text.chars().take(MAX_MESSAGE_CHARS).collect::<String>())
        }
        DeviceAnswer::TimedOut => "timed out".to_owned(),
        DeviceAnswer::Uuid(_) => "unexpected response".to_owned(),
    }
}

#[cfg(test)]
mod tests;
