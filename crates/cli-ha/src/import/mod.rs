//! Converts the configurations of other programs into drafts of an HA configuration.
//!
//! Every part of an input is translated, known to be irrelevant, or reported. If the result lacks a resource
//! or a restriction of the input, `ctool ha import` fails.

mod halo;
mod ldev;
pub(crate) mod merge;
pub mod openmosix;
mod pacemaker;
pub(crate) mod report;
pub(crate) mod secrets;

use coordinatool_ha_model::config::{self, Problem};

use self::pacemaker::{Format, InvalidInput};
use self::report::Report;
use self::secrets::Secrets;
use crate::draft::Draft;

/// The reason why the import of a whole file fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("cannot import {file}: {source}")]
    Pacemaker { file: String, source: InvalidInput },
    #[error(
        "cannot import {0}: a cltab needs its hactl file (the file whose lines have the form `GROUP \
         LEVEL`); pass both files"
    )]
    MissingHactl(String),
    #[error(
        "cannot import {0}: only one OpenMosix::HA hactl file can be imported, and every empty input file \
         is treated as a hactl file"
    )]
    SeveralHactls(String),
    /// The file is in none of the other formats, so it was loaded as a HALO configuration. The loader found
    /// these problems.
    #[error("the file is not a valid HALO configuration")]
    InvalidConfiguration(Vec<Problem>),
}

/// Detects the format of a file and translates it. `mountpoints` is the parent directory for targets whose
/// mount point is unknown.
pub(crate) fn translate(
    text: &str,
    file: &str,
    mountpoints: &str,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Result<Draft, ImportError> {
    if let Some(format) = Format::detect(text) {
        return pacemaker::import(text, format, secrets, report)
            .map_err(|source| ImportError::Pacemaker { file: file.to_owned(), source });
    }
    if let Some(draft) = ldev::import(text, mountpoints, report) {
        return Ok(draft);
    }

    let loaded = config::load(text, file).map_err(ImportError::InvalidConfiguration)?;
    Ok(halo::import(&loaded, secrets, report))
}

/// Translates a Pacemaker configuration in any supported format, without reading or writing files. Returns
/// the draft and the errors, or `None` if the text is not such a configuration. This is the entry point for
/// fuzzing.
#[doc(hidden)]
pub fn translate_pacemaker(text: &str) -> Option<(Draft, Vec<String>)> {
    let mut report = Report::default();
    let draft = pacemaker::import(text, Format::detect(text)?, &mut Secrets::new(None), &mut report).ok()?;
    Some((draft, report.errors))
}

#[cfg(test)]
mod tests;
