//! Prints the values that a version of coordinatool reads from configuration texts, including its defaults.
//!
//! `build.sh` compiles this file against the libraries of each released commit, and against today's. The argument
//! names the parser. Each input and each result ends with a zero byte, and a rejected input has an empty result.

use std::ffi::OsString;
use std::io::{self, BufRead, Write};
use std::path::Path;

use coordinatool::server::config::{Sources, load};
use coordinatool::server::options::Options;

const PATH: &str = "/run/values.conf";

/// A host that has one configuration file, and no environment.
struct OneFile<'a>(&'a str);

impl Sources for OneFile<'_> {
    fn env(&self, _name: &str) -> Option<OsString> {
        None
    }

    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path == Path::new(PATH) { Ok(self.0.into()) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

fn values(parser: &str, text: &str) -> Option<String> {
    match parser {
        "daemon" => {
            let options = Options {
                config: Some(PATH.into()),
                lustre: Some("none".into()),
                fsname: Some("lustre".into()),
                ..Options::default()
            };
            Some(format!("{:#?}", load(&options, &OneFile(text)).ok()?.settings))
        }
        // Two releases lack the function `load`, and the first one, which has no web UI, lacks `load_with`.
        #[cfg(not(coordinatool_web))]
        "ha" => Some(format!("{:#?}", coordinatool::ha::config::load(text, PATH).ok()?.config)),
        #[cfg(coordinatool_web)]
        "ha" => Some(format!("{:#?}", coordinatool::ha::config::load_with(text, PATH, &[]).ok()?.config)),
        #[cfg(coordinatool_web)]
        "web" => Some(format!(
            "{:#?}",
            coordinatool_web::config::Config::parse(PATH.as_ref(), text.as_bytes()).ok()?
        )),
        #[cfg(coordinatool_mover_link)]
        "mover" => {
            std::fs::write(PATH, text).expect("cannot write the configuration");
            let env = |name: &str| (name == "COORDINATOOL_CONF").then(|| PATH.to_owned());
            let config = coordinatool_mover_link::Config::load(env, |_, _| {}).ok()?;
            Some(format!("{:#?}", (config.servers(), config.shim("lustre".into(), Vec::new(), false))))
        }
        #[cfg(coordinatool_policy_core)]
        "policy" => {
            use coordinatool_policy_core::config::{NoAccounts, parse};
            Some(format!("{:#?}", parse(text, &NoAccounts).ok()?.config))
        }
        #[cfg(coordinatool_archive_s3)]
        "s3" => {
            let env = |name: &str| (name == "AWS_REGION").then(|| "eu-west-1".to_owned());
            Some(format!(
                "{:#?}",
                coordinatool_archive_s3::settings::Settings::parse(text, "lustre", &env).ok()?
            ))
        }
        _ => None,
    }
}

fn main() -> io::Result<()> {
    let parser = std::env::args().nth(1).unwrap_or_default();
    let mut output = io::BufWriter::new(io::stdout().lock());
    for input in io::stdin().lock().split(0) {
        write!(output, "{}\0", values(&parser, &String::from_utf8_lossy(&input?)).unwrap_or_default())?;
    }
    output.flush()
}
