//! Builds the input of a fence agent, and keeps its secrets out of messages.

use std::collections::BTreeMap;
use std::path::Path;

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_system::program::Output;
use coordinatool_system::secret_file::{SecretFileError, read_secret};

/// The parameters of a fence device, including the secrets from files. It does not implement `Debug`, so that
/// it cannot be logged.
pub(crate) struct DeviceParameters(BTreeMap<String, Value>);

struct Value {
    text: String,
    secret: bool,
}

/// An unusable parameter of a fence device. No variant contains the parameter's value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParameterError {
    #[error("{name}: {file}: {source}")]
    SecretFile { name: String, file: String, source: SecretFileError },
    #[error("{0:?} is not a valid parameter name: it is empty or contains `=`, a line break or a null byte")]
    InvalidName(String),
    #[error("the value of {0} contains a line break or a null byte")]
    InvalidValue(String),
}

fn read_secret_of(name: &str, file: &str) -> Result<String, ParameterError> {
    read_secret(Path::new(file)).map_err(|source| ParameterError::SecretFile {
        name: name.to_owned(),
        file: file.to_owned(),
        source,
    })
}

impl DeviceParameters {
    /// Collects the parameters of a device, and reads its secrets from their files. Error messages never
    /// contain a secret. Blocks on file access. Fails if a name or value could not be passed as one line.
    pub(crate) fn read(device: &FenceDevice) -> Result<Self, ParameterError> {
        let mut values = BTreeMap::new();
        for (name, parameter) in &device.parameters {
            let value = match parameter {
                Parameter::Plain(text) => Value { text: text.clone(), secret: false },
                Parameter::Secret(secret) => Value { text: secret.0.clone(), secret: true },
                Parameter::File(file) => Value { text: read_secret_of(name, file)?, secret: true },
            };

            // The input has one `NAME=VALUE` per line. A line break in a name or value could therefore inject
            // a line such as `action=off`.
            if name.is_empty() || name.contains(['=', '\n', '\r', '\0']) {
                return Err(ParameterError::InvalidName(name.clone()));
            }
            if value.text.contains(['\n', '\r', '\0']) {
                return Err(ParameterError::InvalidValue(name.clone()));
            }
            values.insert(name.clone(), value);
        }
        Ok(Self(values))
    }

    /// Returns the standard input for the fence agent. `overrides` replaces or adds to the configured values.
    ///
    /// `nodename` and `action` come last, because a fence agent uses the last value of a repeated key.
    pub(crate) fn lines(&self, host: &HostId, action: &str, overrides: &BTreeMap<String, String>) -> Vec<u8> {
        let mut lines = String::new();
        let mut all: BTreeMap<&str, &str> =
            self.0.iter().map(|(name, value)| (&**name, &*value.text)).collect();
        all.extend(overrides.iter().map(|(name, text)| (&**name, &**text)));

        for (name, text) in all {
            // The library of fence-agents strips white space around a line, then one pair of quotes around
            // the value.
            let quote = text.trim() != text || text.len() > 1 && text.starts_with('"') && text.ends_with('"');
            let quote = if quote { "\"" } else { "" };
            lines += &format!("{name}={quote}{text}{quote}\n");
        }
        lines += &format!("nodename={host}\naction={action}\n");
        lines.into_bytes()
    }

    /// Returns the value of the first of `names` that is set, and whether it is a secret. `-` and `_` are
    /// equivalent in names.
    pub(crate) fn get(&self, names: &[&str]) -> Option<(&str, bool)> {
        names.iter().find_map(|wanted| {
            let (_, value) = self.0.iter().find(|(name, _)| name.replace('-', "_") == *wanted)?;
            Some((value.text.as_str(), value.secret))
        })
    }

    /// Returns the value of the first of `names` that is set.
    pub(crate) fn value(&self, names: &[&str]) -> Option<&str> {
        self.get(names).map(|(text, _is_secret)| text)
    }

    pub(crate) fn has_any(&self, names: &[&str]) -> bool {
        self.get(names).is_some()
    }

    /// Returns the configured spellings of those `names` that are set.
    pub(crate) fn names<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.0.keys().map(String::as_str).filter(move |name| names.contains(&name.replace('-', "_").as_str()))
    }

    /// Returns a fence agent's output with each secret replaced by `***`.
    pub(crate) fn without_secrets(&self, output: &Output) -> String {
        let mut secrets: Vec<&str> =
            self.0.values().filter(|value| value.secret).map(|value| &*value.text).collect();
        secrets.retain(|secret| !secret.is_empty());
        // Replace longer secrets first, because one secret may contain another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));

        let mut text = output.text();
        if output.is_cut() {
            // The output has lost its beginning, so it may start with the end of a secret. The replacement
            // below finds only whole secrets, so drop as many bytes as the longest secret has.
            let longest = secrets.first().map_or(0, |secret| secret.len());
            text = text
                .char_indices()
                .find(|(at, _)| *at >= longest)
                .map_or(String::new(), |(at, _)| text[at..].to_owned());
        }

        for secret in secrets {
            text = text.replace(secret, "***");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    use coordinatool_alert::receiver::Secret;
    use coordinatool_system::program::Keep;
    use coordinatool_system::secret_file::MAX_SECRET_BYTES;

    use super::*;

    fn device(parameters: &[(&str, Parameter)]) -> FenceDevice {
        FenceDevice {
            name: "fence_x(h1)".to_owned(),
            agent: "fence_x".to_owned(),
            parameters: parameters.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
            timeout: Duration::from_secs(1),
            delay: Duration::ZERO,
            attempts: 1,
        }
    }

    fn plain(text: &str) -> Parameter {
        Parameter::Plain(text.to_owned())
    }

    fn secret(text: &str) -> Parameter {
        Parameter::Secret(Secret(text.to_owned()))
    }

    #[test]
    fn input_has_the_format_of_the_fence_agents_library() {
        let values = DeviceParameters::read(&device(&[
            ("action", plain("reboot")),
            ("ip", plain("bmc1")),
            ("a", plain("")),
            ("b", plain(" x ")),
            ("c", plain("\"x\"")),
            ("d", plain("\"")),
            ("e", plain("a=b")),
            ("password", secret("p w")),
        ]))
        .ok()
        .unwrap();
        assert_eq!(
            String::from_utf8(values.lines(&"h1".into(), "off", &BTreeMap::new())).unwrap(),
            "a=\naction=reboot\nb=\" x \"\nc=\"\"x\"\"\nd=\"\ne=a=b\nip=bmc1\npassword=p w\n\
             nodename=h1\naction=off\n"
        );
        let overrides =
            BTreeMap::from([("password".to_owned(), "x".to_owned()), ("z".to_owned(), "y".to_owned())]);
        let lines = String::from_utf8(values.lines(&"h1".into(), "off", &overrides)).unwrap();
        assert!(lines.ends_with("ip=bmc1\npassword=x\nz=y\nnodename=h1\naction=off\n"), "{lines}");
        assert_eq!(values.names(&["passwd", "password", "e"]).collect::<Vec<_>>(), ["e", "password"]);
        assert_eq!(values.get(&["ipaddr", "ip"]), Some(("bmc1", false)));
        assert_eq!(values.get(&["passwd", "password"]), Some(("p w", true)));
        assert_eq!(values.get(&["port"]), None);
    }

    #[test]
    fn parameters_cannot_inject_lines() {
        for (name, value) in [
            ("ip", "x\naction=status"),
            ("ip", "x\raction=status"),
            ("ip", "\0"),
            ("a=b", "x"),
            ("", "x"),
            ("a\nb", "x"),
        ] {
            assert!(DeviceParameters::read(&device(&[(name, plain(value))])).is_err(), "{name:?} {value:?}");
        }
    }

    #[test]
    fn secrets_are_redacted_from_output() {
        let values = DeviceParameters::read(&device(&[
            ("password", secret("hunter")),
            ("snmp", secret("hunter123")),
            ("none", secret("")),
            ("ip", plain("bmc1")),
        ]))
        .ok()
        .unwrap();
        for (output, shown) in [
            ("login hunter at bmc1 failed", "login *** at bmc1 failed"),
            ("hunter123, hunter", "***, ***"),
            ("", ""),
        ] {
            let mut tail = Output::new(Keep::Last(100));
            tail.add(output.as_bytes());
            assert_eq!(values.without_secrets(&tail), shown);
        }
        let mut tail = Output::new(Keep::Last(20));
        tail.add("0123456789hunter123 23456789012345".as_bytes());
        assert_eq!(
            values.without_secrets(&tail),
            "56789012345",
            "the remainder of a truncated secret is removed"
        );
    }

    #[test]
    fn secrets_come_from_files_that_only_root_may_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        let long = "x".repeat(MAX_SECRET_BYTES);
        let longer = "x".repeat(MAX_SECRET_BYTES + 1);
        for (content, mode, expected) in [
            ("hunter\n", 0o600, Ok("hunter")),
            ("hunter", 0o400, Ok("hunter")),
            ("hunter\r\nmore\n", 0o600, Ok("hunter")),
            (&*long, 0o600, Ok(&*long)),
            (&*longer, 0o600, Err("longer than")),
            ("hunter\n", 0o640, Err("(mode 0640); run chmod 600 /")),
            ("hunter\n", 0o604, Err("other users can access the file")),
            ("", 0o600, Err("empty")),
            ("\nhunter", 0o600, Err("empty")),
        ] {
            let _ = fs::remove_file(&path);
            fs::write(&path, content).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let read =
                DeviceParameters::read(&device(&[("password", Parameter::File(path.display().to_string()))]));
            match (read.map_err(|error| error.to_string()), expected) {
                (Ok(values), Ok(secret)) => assert_eq!(values.get(&["password"]), Some((secret, true))),
                (Err(reason), Err(part)) => {
                    assert!(reason.contains(part) && reason.starts_with("password: /"), "{reason}");
                    assert!(!reason.contains("hunter"), "{reason}");
                }
                (read, _) => panic!("{content:?} {mode:o}: {:?}", read.err()),
            }
        }
        fs::write(&path, b"\xff\xfe").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        assert!(matches!(read_secret(&path), Err(SecretFileError::NotUtf8)));
        assert!(matches!(read_secret(directory.path()), Err(SecretFileError::NotRegular)));
        assert!(matches!(
            read_secret(&directory.path().join("none")),
            Err(SecretFileError::Io(error)) if error.kind() == std::io::ErrorKind::NotFound
        ));
        let pipe = directory.path().join("pipe");
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, 0o600.into(), 0).unwrap();
        assert!(matches!(read_secret(&pipe), Err(SecretFileError::NotRegular)));
    }

    #[test]
    #[ignore = "needs root"]
    fn the_secret_file_of_another_user_is_rejected() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, b"hunter").unwrap();
        assert!(read_secret(file.path()).is_ok());

        std::os::unix::fs::chown(file.path(), Some(1234), None).unwrap();
        assert!(matches!(read_secret(file.path()), Err(SecretFileError::WrongOwner { uid: 1234 })));
    }
}
