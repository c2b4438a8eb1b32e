//! Reads the options of lhsmtool_posix.c that decide whether a successful archive request has made a copy.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use coordinatool_base::config::decode;
use coordinatool_yaml::Node;

/// The short options without a value, which can precede `p` in one argument.
const FLAGS: &[u8] = b"hiMqrv";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    pub hsm_root: Option<PathBuf>,
    config: Option<PathBuf>,
    /// The copytool reports success without doing anything.
    pub dry_run: bool,
    /// With this chunk size, `lhsmtool_posix` may copy no data, and report success.
    pub has_bad_chunk_size: bool,
}

/// The library cannot check an archive whose path it does not know.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its --config is not valid YAML: line {line}: {cause}")]
pub(crate) struct InvalidConfig {
    line: usize,
    cause: String,
}

impl Options {
    pub(crate) fn of_this_process() -> Result<Self, InvalidConfig> {
        let program = std::env::current_exe().unwrap_or_default();
        let options = Self::parse(&program, &std::fs::read("/proc/self/cmdline").unwrap_or_default());

        // The copytool has read the file already, but may have changed its directory since. The file overrides the option.
        let Some(Ok(config)) = options.config.as_ref().map(std::fs::read) else { return Ok(options) };
        let path = archive_path_in(&String::from_utf8_lossy(&decode(&config)))?;
        Ok(Self { hsm_root: path.or(options.hsm_root), ..options })
    }

    /// Like getopt_long(3), this accepts abbreviations, and the last value wins.
    fn parse(program: &Path, command_line: &[u8]) -> Self {
        let mut options = Self::default();
        let mut arguments = command_line.split(|byte| *byte == 0);
        let names = [program.as_os_str().as_bytes(), arguments.next().unwrap_or_default()];
        let is_lhsmtool_posix =
            names.iter().any(|name| String::from_utf8_lossy(name).contains("lhsmtool_posix"));

        while let Some(argument) = arguments.next() {
            let mut parts = argument.splitn(2, |byte| *byte == b'=');
            let (name, value) = (parts.next().unwrap_or_default(), parts.next());
            let abbreviates = |option: &str| name.len() > 3 && option.as_bytes().starts_with(name);
            options.dry_run |= abbreviates("--dry-run");

            let mut value_of = |long: &[&str], short: u8| {
                if long.iter().copied().any(abbreviates) {
                    return value.or_else(|| arguments.next());
                }
                let rest = after_short_option(argument, short)?;
                if rest.is_empty() { arguments.next() } else { Some(rest) }
            };
            if let Some(root) = value_of(&["--hsm-root", "--hsm_root"], b'p') {
                options.hsm_root = Some(OsStr::from_bytes(root).into());
            }

            // These letters mean something else to other copytools.
            if !is_lhsmtool_posix {
                continue;
            }
            if let Some(size) = value_of(&["--chunk-size", "--chunk_size"], b'c') {
                options.has_bad_chunk_size = !is_usable_chunk_size(&String::from_utf8_lossy(size));
            }
            if let Some(file) = value_of(&["--config"], b'C') {
                options.config = Some(OsStr::from_bytes(file).into());
            }
        }
        options
    }
}

/// Reads `archive_path` from the YAML file of `--config` (`ct_config_archive_path`).
fn archive_path_in(config: &str) -> Result<Option<PathBuf>, InvalidConfig> {
    let mut settings = config.lines().filter(|line| !line.trim_start().starts_with('#'));
    if !settings.any(|line| line.contains("archive_path")) {
        return Ok(None);
    }

    // Unlike libyaml, the parser rejects a tab after a colon.
    match coordinatool_yaml::parse(&config.replace('\t', " "), 0) {
        Ok(settings) => Ok(settings.get("archive_path").and_then(Node::text).map(PathBuf::from)),
        Err(faults) => {
            let first = faults.into_iter().next().map(|fault| (fault.place.line, fault.message));
            let (line, cause) = first.unwrap_or_default();
            Err(InvalidConfig { line, cause })
        }
    }
}

/// `ct_copy_data` keeps the size in an `int`, and takes a read of 0 bytes for the end of the file. The units are those
/// of `llapi_parse_size`, which reads a missing number as 0.
fn is_usable_chunk_size(size: &str) -> bool {
    let number = size.trim_end_matches(char::is_alphabetic);
    let unit_bytes = match size[number.len()..].chars().next().map(|unit| unit.to_ascii_lowercase()) {
        Some('c') => 1,
        Some('b') => 512,
        Some('k') => 1 << 10,
        Some('m') | None => 1 << 20,
        Some('g') => 1 << 30,
        Some(_) => return false,
    };
    let number = match number.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok().map(f64::from),
        None => number.parse().ok(),
    };
    number.is_some_and(|number| (1.0..=f64::from(i32::MAX)).contains(&(number * f64::from(unit_bytes))))
}

/// Returns the rest of an argument that has the option `letter`.
fn after_short_option(argument: &[u8], letter: u8) -> Option<&[u8]> {
    let letters = argument.strip_prefix(b"-")?;
    let flags = letters.iter().take_while(|flag| FLAGS.contains(flag)).count();
    letters[flags..].strip_prefix(&[letter])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &str) -> Options {
        Options::parse(
            Path::new("/sbin/lhsmtool_posix"),
            format!("copytool {arguments} /mnt/lustre ").replace(' ', "\0").as_bytes(),
        )
    }

    #[test]
    fn the_archive_is_found_in_each_spelling() {
        for arguments in
            ["--hsm-root /a", "-v --hsm_root=/a", "-p /a", "-p/a", "-vp /a", "--hsm /a", "-p /b -p /a -v"]
        {
            assert_eq!(parse(arguments).hsm_root, Some("/a".into()), "{arguments}");
        }
        assert_eq!(parse("--pid-file /a -P/p -f/p --help"), Options::default());
    }

    #[test]
    fn a_chunk_size_must_fit_an_int() {
        for bad in [
            "--chunk-size 0",
            "--chunk_size=",
            "--chunk-size M",
            "-vc0x0",
            "-c 4096",
            "-c 2G",
            "-c 0.1c",
            "-c .0",
            "-c 8388608B",
        ] {
            assert!(parse(bad).has_bad_chunk_size, "{bad}");
        }
        for good in ["-c 0 -c 0.5", "--chunk-size 2047", "-c 1G", "-c 4096k", "-c 0x10", "-c 1048576c"] {
            assert!(!parse(good).has_bad_chunk_size, "{good}");
        }
    }

    #[test]
    fn the_options_of_another_copytool_are_not_judged() {
        assert_eq!(
            Options::parse(Path::new("/sbin/lhsmd"), b"lhsmd\0-config\0/etc/a\0-c\0b\0-C\0c"),
            Options::default()
        );
    }

    #[test]
    fn the_configuration_file_can_name_the_archive() {
        assert_eq!(parse("-C /a --conf=/b").config, Some("/b".into()));
        for text in [
            "archive_format: v2\r\narchive_path: /my archive\r\n",
            "#archive_path: /a\narchive_path : '/my archive' # new",
            "archive_path: /my archive\t# new",
            "'archive_path':\n  /my archive",
            "{archive_path: /my archive}",
            "archive_path:\t/my archive",
        ] {
            assert_eq!(archive_path_in(text), Ok(Some("/my archive".into())), "{text}");
        }
        for text in ["", "archive_format: v2", "# archive_path: /a"] {
            assert_eq!(archive_path_in(text), Ok(None), "{text}");
        }
        assert_eq!(archive_path_in("archive_path: /a\narchive_path: /b").unwrap_err().line, 2);
    }

    #[test]
    fn a_dry_run_is_found_in_each_spelling() {
        for (arguments, dry_run) in
            [("--dry-run", true), ("-v --dry", true), ("--daemon", false), ("--", false)]
        {
            assert_eq!(parse(arguments).dry_run, dry_run, "{arguments}");
        }
    }
}
