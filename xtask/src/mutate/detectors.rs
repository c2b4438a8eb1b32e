//! Looks up a mutation's check or test in the sources. A renamed one is then noticed without the long build.

use std::collections::BTreeMap;
use std::path::Path;

use super::mutation::{Detector, Search, UnitTest};
use crate::{Result, workspace};

/// The text of the crates that were searched so far, by their directory in `crates`.
#[derive(Default)]
pub struct DetectorSources(BTreeMap<String, String>);

impl DetectorSources {
    pub fn check_exists(&mut self, detector: &Detector) -> Result {
        match detector {
            Detector::Seeds(Search { simulator, check, .. }) => {
                let own_crate = format!("sim-{}", simulator.crate_suffix);
                let is_own = self.contains(&own_crate, &format!(" {check}: "))?;
                if !is_own && !self.contains("sim-common", &format!("GeneralCheck::{check} "))? {
                    return Err(format!("the simulator {} has no check {check}", simulator.name).into());
                }
            }
            Detector::UnitTest(UnitTest { crate_name, path }) => {
                let function = path.rsplit("::").next().unwrap_or(path);
                if !self.contains(crate_name, &format!("fn {function}("))? {
                    return Err(format!("the crate {crate_name} has no test {function}").into());
                }
            }
        }
        Ok(())
    }

    fn contains(&mut self, crate_name: &str, text: &str) -> Result<bool> {
        if !self.0.contains_key(crate_name) {
            let mut paths = workspace::files_below(&Path::new("crates").join(crate_name).join("src"))?;
            paths.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
            let sources = paths.iter().map(workspace::read).collect::<Result<String>>()?;
            self.0.insert(crate_name.to_owned(), sources);
        }
        Ok(self.0[crate_name].contains(text))
    }
}
