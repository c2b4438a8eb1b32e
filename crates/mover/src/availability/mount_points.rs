//! Recognizes a directory that is a mount point without its mount. Copies in it would land on this host's own
//! disk, and a single mover has no other mover to compare its directory with.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use coordinatool_archive::Adopt;
use coordinatool_mover_link::archive_mount::ArchiveMounts;

/// Returns how far a mover may adopt `location` by itself. This can hang like any call to the destination.
pub(super) fn limit_adoption(location: &str, adopt: Adopt) -> Adopt {
    if adopt != Adopt::EvenIfEmpty {
        return adopt;
    }
    // This also fails for a URL.
    let Ok(directory) = fs::canonicalize(location) else { return adopt };
    if ArchiveMounts::of(&directory).check().is_err() {
        return Adopt::IfItHoldsCopies;
    }

    // A trial or a small site keeps its archive there on purpose, so this is no reason to refuse it.
    if device(&directory) == device(Path::new("/")) {
        tracing::warn!(
            "the archive {location} is on this host's root file system; check that no mount is missing"
        );
    }
    adopt
}

fn device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|stat| stat.dev())
}
