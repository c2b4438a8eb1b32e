//! Reads the options of lhsmtool_posix.c that decide whether a successful archive request has made a copy.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// The short options without a value, which can precede `p` in one argument.
const FLAGS: &[u8] = b"hiMqrv";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    pub hsm_root: Option<PathBuf>,
    /// The copytool reports success without doing anything.
    pub dry_run: bool,
    /// The chunk size is 0, so `lhsmtool_posix` copies no data, and reports success (`ct_copy_data`).
    pub has_empty_chunks: bool,
}

impl Options {
    pub(crate) fn of_this_process() -> Self {
        Self::parse(&std::fs::read("/proc/self/cmdline").unwrap_or_default())
    }

    /// Like getopt_long(3), this accepts abbreviations, and the last value wins.
    fn parse(command_line: &[u8]) -> Self {
        let mut options = Self::default();
        let mut arguments = command_line.split(|byte| *byte == 0).skip(1);

        while let Some(argument) = arguments.next() {
            let mut parts = argument.splitn(2, |byte| *byte == b'=');
            let (name, value) = (parts.next().unwrap_or_default(), parts.next());
            let abbreviates = |option: &str| name.len() > 3 && option.as_bytes().starts_with(name);
            options.dry_run |= abbreviates("--dry-run");

            let mut value_of = |long: [&str; 2], short: u8| {
                if long.into_iter().any(abbreviates) {
                    return value.or_else(|| arguments.next());
                }
                let rest = after_short_option(argument, short)?;
                if rest.is_empty() { arguments.next() } else { Some(rest) }
            };
            if let Some(root) = value_of(["--hsm-root", "--hsm_root"], b'p') {
                options.hsm_root = Some(OsStr::from_bytes(root).into());
            }
            if let Some(size) = value_of(["--chunk-size", "--chunk_size"], b'c') {
                options.has_empty_chunks =
                    String::from_utf8_lossy(size).trim_end_matches(char::is_alphabetic).parse() == Ok(0.0);
            }
        }
        options
    }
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
        Options::parse(format!("tool {arguments} /mnt/lustre ").replace(' ', "\0").as_bytes())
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
    fn a_chunk_size_of_zero_is_found() {
        for (arguments, is_zero) in [
            ("--chunk-size 0", true),
            ("--chunk_size=0M", true),
            ("-vc0", true),
            ("-c 0 -c 0.5", false),
            ("-c /etc/0", false),
        ] {
            assert_eq!(parse(arguments).has_empty_chunks, is_zero, "{arguments}");
        }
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
