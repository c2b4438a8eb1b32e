//! The parameters of all MDTs together: `lctl get_param`, `set_param` and `list_param`.

use super::FileSystem;
use crate::mdt::param::{DEBUGFS, ParamFile, SYSFS, writable};
use crate::mdt::{Answer, Call, ClientId, Cred, Effect, Errno, Mdt, Time, lctl_get_param};

impl FileSystem {
    /// Returns the parameters of all MDTs in the order of `lctl get_param`. Each has the MDT's index, the
    /// full name, and the short name for [`Mdt::param`].
    fn param_names(&self) -> Vec<(usize, String, &'static str)> {
        let below = |index: usize, names: &[&'static str]| {
            let mdt = self.mdts[index].name();
            names.iter().map(|name| (index, format!("mdt.{mdt}.hsm.{name}"), *name)).collect::<Vec<_>>()
        };
        let indexes = || 0..self.mdts.len();
        let mut all: Vec<_> = indexes().flat_map(|index| below(index, &SYSFS)).collect();
        all.extend(indexes().flat_map(|index| below(index, &DEBUGFS)));
        all.extend(
            indexes()
                .map(|index| (index, format!("mdt.{}.hsm_control", self.mdts[index].name()), "hsm_control")),
        );
        all
    }

    /// Returns the parameter files of all MDTs, in the order of `lctl get_param`.
    pub fn param_files(&self) -> Vec<ParamFile> {
        let file = |(_, name, short): (usize, String, &'static str)| {
            let root = if DEBUGFS.contains(&short) { "/sys/kernel/debug" } else { "/sys/fs" };
            ParamFile { path: format!("{root}/lustre/{}", name.replace('.', "/")), writable: writable(short) }
        };
        self.param_names().into_iter().map(file).collect()
    }

    /// Sets the value with which the matching MDTs start, like `lctl set_param -P PATTERN=VALUE`. As on a
    /// real Lustre, an unmatched pattern or an invalid value is silently ignored.
    pub fn keep_param(&mut self, pattern: &str, value: &str) {
        for (index, _, name) in self.param_names().into_iter().filter(|(_, path, _)| matches(pattern, path)) {
            let _ = self.mdts[index].keep_param(name, value);
        }
    }

    /// Makes the current parameters of all MDTs persist across restarts, like `lctl set_param -P`.
    pub fn keep_params(&mut self) {
        self.mdts.iter_mut().for_each(Mdt::keep_params);
    }

    /// Returns the output of `lctl get_param PATTERN`. `*` matches any characters except a dot. Fails with
    /// ENOENT if nothing matches.
    pub fn get_param(&self, pattern: &str) -> Result<String, Errno> {
        let mut found = Vec::new();
        for (index, path, name) in
            self.param_names().into_iter().filter(|(_, path, _)| matches(pattern, path))
        {
            if let Some(value) = self.mdts[index].param(name) {
                found.push(lctl_get_param(&path, &value, self.behaviour()));
            }
        }
        if found.is_empty() { Err(Errno::NOENT) } else { Ok(found.concat()) }
    }

    /// Sets parameters like `lctl set_param PATTERN=VALUE`. Returns the first error, or ENOENT if nothing
    /// matches. A `purge` or `shutdown` is deferred while an action list is in flight.
    pub fn set_param(
        &mut self,
        now: Time,
        pattern: &str,
        value: &str,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Errno> {
        let matching = self.param_names().into_iter().filter(|(_, path, _)| matches(pattern, path));
        let mut result = Err(Errno::NOENT);
        for (index, _, name) in matching.collect::<Vec<_>>() {
            let mdt = self.mdts[index].config().index;
            let call = Call::ParamSet { mdt, name: name.to_owned(), value: value.to_owned() };
            let answer = self.call(now, ClientId(0), &Cred::root(), call, effects);
            let answer = answer.unwrap_or(Ok(Answer::Done)).map(|_| ());
            if result == Err(Errno::NOENT) {
                result = answer;
            } else {
                result = result.and(answer);
            }
        }
        result
    }
}

/// Returns whether a parameter's name matches a pattern, component by component.
pub fn matches(pattern: &str, name: &str) -> bool {
    let mut patterns = pattern.split('.');
    let mut names = name.split('.');
    loop {
        match (patterns.next(), names.next()) {
            (None, None) => return true,
            (Some(pattern), Some(name)) if matches_component(pattern, name) => {}
            _ => return false,
        }
    }
}

fn matches_component(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((before, after)) => name.strip_prefix(before).is_some_and(|rest| {
            (0..=rest.len())
                .filter(|at| rest.is_char_boundary(*at))
                .any(|at| matches_component(after, &rest[at..]))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_component_by_component() {
        let cases = [
            ("mdt.*.hsm.*", "mdt.testfs0-MDT0000.hsm.actions", true),
            ("mdt.*.hsm_control", "mdt.testfs0-MDT0000.hsm_control", true),
            ("mdt.*", "mdt.testfs0-MDT0000.hsm.actions", false),
            ("mdt.*MDT0000*.hsm.a*s", "mdt.testfs0-MDT0000.hsm.agents", true),
            ("mdt.*MDT0001.hsm.agents", "mdt.testfs0-MDT0000.hsm.agents", false),
            ("mdt.*.hsm.active", "mdt.testfs0-MDT0000.hsm.active_requests", false),
            ("*.*.*.*", "mdt.testfs0-MDT0000.hsm.agents", true),
            ("", "mdt", false),
        ];
        for (pattern, name, want) in cases {
            assert_eq!(matches(pattern, name), want, "{pattern} {name}");
        }
    }
}
