//! Configuration keys for locators and tape scheduling.

use std::time::Duration;

use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_config::defaults;
use coordinatool_config::keys::LocatorKey;
use coordinatool_hsm_core::HsmConfig;
use coordinatool_hsm_core::config::{HostRule, Locating, TapeRules};

use crate::config::ValueError;

/// How the locator is queried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocatorKind {
    /// A program and its arguments. The program reads and prints lines.
    Command(Vec<String>),
    /// A JSON POST to `http://HOST[:PORT]/PATH`.
    Http(String),
    /// A call of `phobos_locate` in a shared library.
    Phobos {
        /// Name or path of the library.
        library: String,
        /// Whether `phobos_locate` has the signature of Phobos 3, which takes a copy name as an extra
        /// argument. If false, it has the signature of Phobos 1.95 to 2.2.
        copies: bool,
    },
}

/// A locator and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatorSettings {
    pub means: LocatorKind,
    /// Timeout of one query (`locator_timeout_ms`).
    pub timeout: Duration,
    /// Number of concurrent queries (`locator_threads`).
    pub threads: usize,
    /// Maximum number of files per query (`locator_batch`).
    pub batch: usize,
    /// How long a location is cached (`locator_cache_ms`).
    pub cache: Duration,
    /// Extended attribute that holds the object id (`locator_xattr`).
    pub xattr: Option<String>,
}

/// The locator keys parsed so far.
#[derive(Debug)]
pub(crate) struct LocatorKeys {
    kind: Option<LocatorKind>,
    locating: Locating,
    host_rule: Option<HostRule>,
    retries_after_failure: Option<bool>,
    timeout: Duration,
    threads: Option<usize>,
    batch: usize,
    cache: Duration,
    xattr: Option<String>,
    /// The last key seen that has no effect without `locator`.
    last_key_needing_locator: Option<&'static str>,
}

impl Default for LocatorKeys {
    fn default() -> Self {
        let tapes = TapeRules {
            wait: defaults::tape_wait_ms(),
            wait_most: defaults::tape_wait_most(),
            max: defaults::tape_max_ms(),
            per_mover: defaults::tapes_per_mover(),
        };
        Self {
            kind: None,
            locating: Locating {
                tapes,
                wait: defaults::locator_wait_ms(),
                removes: defaults::locate_removes(),
                ..Locating::default()
            },
            host_rule: None,
            retries_after_failure: None,
            timeout: defaults::locator_timeout_ms(),
            threads: None,
            batch: defaults::locator_batch(),
            cache: defaults::locator_cache_ms(),
            xattr: None,
            last_key_needing_locator: None,
        }
    }
}

impl LocatorKeys {
    /// `name` is the key's name. `finish` warns if any of the other keys is set without `locator`.
    pub(crate) fn set(&mut self, key: LocatorKey, name: &'static str) -> Result<(), ValueError> {
        let tapes = &mut self.locating.tapes;
        match key {
            LocatorKey::Kind(value) => {
                self.kind = locator_kind(&value)?;
                return Ok(());
            }
            LocatorKey::Timeout(time) => self.timeout = time,
            LocatorKey::Wait(time) => self.locating.wait = time,
            LocatorKey::Cache(time) => self.cache = time,
            LocatorKey::Threads(count) => self.threads = Some(count),
            LocatorKey::Batch(count) => self.batch = count,
            LocatorKey::Xattr(value) => self.xattr = Some(xattr(&value)?),
            LocatorKey::Host(rule) => self.host_rule = Some(host_rule(&rule)?),
            LocatorKey::Failure(rule) => self.retries_after_failure = Some(retries_after_failure(&rule)?),
            LocatorKey::LocateRemoves(is_on) => self.locating.removes = is_on,

            LocatorKey::TapeWait(time) => tapes.wait = time,
            LocatorKey::TapeWaitMost(count) => tapes.wait_most = count,
            LocatorKey::TapeMax(time) => tapes.max = time,
            LocatorKey::TapesPerMover(count) => tapes.per_mover = count,
        }
        self.last_key_needing_locator = Some(name);
        Ok(())
    }

    /// Applies the settings to `hsm`. Returns the locator's settings and the warnings.
    ///
    /// Without `locator`, the other keys have no effect. `hsm` then stays unchanged, and one warning names
    /// the last of these keys that was set.
    pub(crate) fn finish(self, hsm: &mut HsmConfig) -> (Option<LocatorSettings>, Vec<String>) {
        let Some(kind) = self.kind else {
            let warning = self
                .last_key_needing_locator
                .map(|key| format!("{key} is ignored: it has no effect unless `locator` is set"));
            return (None, warning.into_iter().collect());
        };

        // With Phobos, the defaults match the C coordinatool 0.4: only the host that Phobos names may restore
        // a file, and the locator is queried again after the grace period.
        let is_phobos = matches!(kind, LocatorKind::Phobos { .. });
        hsm.locating = Some(Locating {
            host: self.host_rule.unwrap_or(if is_phobos { HostRule::Strict } else { HostRule::Soft }),
            retry: self.retries_after_failure.unwrap_or(is_phobos),
            ..self.locating
        });

        let settings = LocatorSettings {
            timeout: self.timeout,
            threads: self.threads.unwrap_or(if is_phobos { 1 } else { 4 }),
            batch: self.batch,
            cache: self.cache,
            xattr: self.xattr.or(if is_phobos { Some("trusted.hsm_fuid".to_owned()) } else { None }),
            means: kind,
        };
        (Some(settings), Vec::new())
    }
}

fn locator_kind(value: &str) -> Result<Option<LocatorKind>, ValueError> {
    let words: Vec<&str> = value.split_whitespace().collect();
    match words.as_slice() {
        ["off" | "none"] => Ok(None),
        ["command", program, ..] if program.starts_with('/') => {
            Ok(Some(LocatorKind::Command(words[1..].iter().map(|&word| word.to_owned()).collect())))
        }
        ["command", ..] => Err(ValueError::RelativeProgram(value.to_owned())),
        ["http", url] if url.starts_with("http://") => Ok(Some(LocatorKind::Http((*url).to_owned()))),
        ["http", ..] => Err(ValueError::malformed(value, "`http http://HOST[:PORT]/PATH`")),
        [name @ ("phobos" | "phobos-2" | "phobos-1.95"), rest @ ..] if rest.len() <= 1 => {
            let library = rest.first().copied().unwrap_or("libphobos_store.so").to_owned();
            Ok(Some(LocatorKind::Phobos { library, copies: *name == "phobos" }))
        }
        _ => Err(ValueError::NotOneOf {
            value: value.to_owned(),
            choices: "off, command PROGRAM..., http URL or phobos [LIBRARY]",
            suggestion: did_you_mean(words.first().unwrap_or(&""), ["off", "command", "http", "phobos"]),
        }),
    }
}

fn host_rule(value: &str) -> Result<HostRule, ValueError> {
    match value.to_ascii_lowercase().as_str() {
        "ignore" => Ok(HostRule::Ignore),
        "soft" => Ok(HostRule::Soft),
        "strict" => Ok(HostRule::Strict),
        _ => Err(ValueError::not_one_of(value, "ignore, soft or strict")),
    }
}

fn retries_after_failure(value: &str) -> Result<bool, ValueError> {
    match value.to_ascii_lowercase().as_str() {
        "retry" => Ok(true),
        "plain" => Ok(false),
        _ => Err(ValueError::neither(value, "`plain`", "`retry`")),
    }
}

fn xattr(value: &str) -> Result<String, ValueError> {
    let namespaces = ["user.", "trusted.", "security.", "system.", "lustre."];
    if value.contains(char::is_whitespace) || !namespaces.iter().any(|namespace| value.starts_with(namespace))
    {
        return Err(ValueError::InvalidXattrName(value.to_owned()));
    }
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    use coordinatool_config::KeySet;

    use super::*;

    fn set(keys: &mut LocatorKeys, name: &'static str, value: &str) -> Result<(), ValueError> {
        keys.set(LocatorKey::parse(name, value).unwrap()?, name)
    }

    fn take(
        lines: &[(&'static str, &str)],
    ) -> (HsmConfig, Option<LocatorSettings>, Vec<String>, Vec<String>) {
        let mut keys = LocatorKeys::default();
        let errors = lines
            .iter()
            .filter_map(|&(key, value)| set(&mut keys, key, value).err().map(|error| error.to_string()))
            .collect();
        let mut hsm = HsmConfig::default();
        let (settings, warnings) = keys.finish(&mut hsm);
        (hsm, settings, warnings, errors)
    }

    #[test]
    fn locator_is_off_by_default() {
        for lines in [&[][..], &[("locator", "off")][..]] {
            let (hsm, settings, warnings, errors) = take(lines);
            assert_eq!((hsm, settings), (HsmConfig::default(), None));
            assert!(warnings.is_empty() && errors.is_empty());
        }
        let (_, _, warnings, _) = take(&[("tape_wait_ms", "5")]);
        assert!(warnings[0].contains("unless `locator` is set"), "{warnings:?}");
        assert!(LocatorKey::parse("port", "1").is_none());
    }

    #[test]
    fn each_locator_type_has_its_defaults() {
        let cases = [
            ("command /bin/locate -x", LocatorKind::Command(vec!["/bin/locate".into(), "-x".into()]), false),
            ("http http://h:1/p", LocatorKind::Http("http://h:1/p".into()), false),
            ("phobos", LocatorKind::Phobos { library: "libphobos_store.so".into(), copies: true }, true),
            ("phobos-2", LocatorKind::Phobos { library: "libphobos_store.so".into(), copies: false }, true),
            (
                "phobos-1.95 /lib/x.so",
                LocatorKind::Phobos { library: "/lib/x.so".into(), copies: false },
                true,
            ),
        ];
        for (value, means, is_phobos) in cases {
            let (hsm, settings, _, errors) = take(&[("locator", value)]);
            let settings = settings.unwrap();
            let locating = hsm.locating.unwrap();
            assert_eq!((settings.means, errors), (means, vec![]));
            assert_eq!(locating.host, if is_phobos { HostRule::Strict } else { HostRule::Soft });
            assert_eq!((locating.retry, settings.xattr.is_some()), (is_phobos, is_phobos));
        }
    }

    #[test]
    fn all_keys_are_read() {
        let (hsm, settings, warnings, errors) = take(&[
            ("locator", "command /x"),
            ("locator_timeout_ms", "1"),
            ("locator_wait_ms", "2"),
            ("locator_cache_ms", "3"),
            ("locator_threads", "5"),
            ("locator_batch", "6"),
            ("locator_xattr", "user.oid"),
            ("locator_host", "ignore"),
            ("locator_failure", "retry"),
            ("locate_removes", "on"),
            ("tape_wait_ms", "7"),
            ("tape_wait_most", "8"),
            ("tape_max_ms", "9"),
            ("tapes_per_mover", "10"),
        ]);
        assert_eq!((warnings, errors), (vec![], vec![]));
        let settings = settings.unwrap();
        let locating = hsm.locating.unwrap();
        assert_eq!((settings.timeout.as_millis(), settings.cache.as_millis()), (1, 3));
        assert_eq!((settings.threads, settings.batch, settings.xattr.as_deref()), (5, 6, Some("user.oid")));
        assert_eq!((locating.wait.as_millis(), locating.host, locating.retry), (2, HostRule::Ignore, true));
        assert!(locating.removes);
        let tapes = locating.tapes;
        assert_eq!((tapes.wait.as_millis(), tapes.wait_most), (7, 8));
        assert_eq!((tapes.max.as_millis(), tapes.per_mover), (9, 10));
    }

    #[test]
    fn errors_describe_the_expected_value() {
        let cases = [
            ("locator", "comand /x", "did you mean `command`?"),
            ("locator", "command locate", "absolute path"),
            ("locator", "http https://x", "http http://"),
            ("locator", "phobos a b", "not one of"),
            ("locator_xattr", "hsm_fuid", "trusted.hsm_fuid"),
            ("locator_host", "hard", "ignore, soft or strict"),
            ("locator_failure", "wait", "plain"),
            ("locator_threads", "0", ""),
        ];
        for (key, value, want) in cases {
            let (_, _, _, errors) = take(&[(key, value)]);
            assert!(errors.len() == 1 && errors[0].contains(want), "{key} {value}: {errors:?}");
        }
    }
}
