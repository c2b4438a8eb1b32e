//! `ctool setup init`: writes the first version of the site file.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::say;
use coordinatool_system::atomic_file;

use super::directory_of;
use crate::control::keys;
use crate::site::TEMPLATE;

pub(super) fn run(file: &Path) -> Result {
    let parent = directory_of(file);
    let secrets = parent.join(keys::DIRECTORY);
    let created = fs::create_dir_all(parent)
        .and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(&secrets));
    created.with_context(|| format!("cannot create {}", secrets.display()))?;

    let name = file.display();
    match atomic_file::create(file, TEMPLATE.as_bytes(), 0o644) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return Err(format!("{name} already exists; edit it, and run `ctool setup apply`").into());
        }
        written => written.with_context(|| format!("cannot write {name}"))?,
    }

    say(&format!("wrote {name}; describe your site in it"));
    say(&format!(
        "if your site has fence devices, write the devices' password into {}",
        secrets.join("bmc-password").display()
    ));
    say("then run `ctool setup apply`");
    Ok(())
}
