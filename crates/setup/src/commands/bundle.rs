//! `ctool setup bundle`: writes the bundles into files, for other tools to distribute.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::say;
use coordinatool_cli_common::text::count;
use coordinatool_system::atomic_file;

use super::apply::{describe_step, warn_of_certificates_issued_by_hand};
use super::open;
use crate::control::Stage;
use crate::control::keys::Renewal;
use crate::options::BundleOptions;

const ORDER_FILE: &str = "order";

pub(super) fn run(options: &BundleOptions) -> Result {
    let (site, mut keys) = open(&options.site)?;
    let hosts = keys.hosts(&site);
    let directory = &options.directory;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.with_context(|| format!("cannot create {}", directory.display()))?;

    // Build the bundles even with `--replace-authority`, so that a missing secret is reported before the
    // replacement advances.
    let mut bundles = keys.bundles(&site, &hosts, if options.renew { Renewal::All } else { Renewal::Due })?;
    if options.replace_authority {
        if keys.is_new() {
            return Err("the site has no certificates yet; omit --replace-authority".into());
        }
        warn_of_certificates_issued_by_hand(&keys)?;
        keys.advance(&site)?;
        bundles = keys.bundles(&site, &hosts, Renewal::Due)?;
    }
    keys.commit()?;

    let write = |name: &str, content: String| {
        let path = directory.join(name);
        atomic_file::replace(&path, content.as_bytes(), 0o600)
            .with_context(|| format!("cannot write {}", path.display()))
    };
    for bundle in &bundles {
        write(&format!("{}.bundle", bundle.host), serde_json::to_string_pretty(bundle)? + "\n")?;
    }
    write(ORDER_FILE, hosts.join("\n") + "\n")?;
    keys.forget_former_hosts(&site)?;

    let bundles = count(bundles.len() as u64, "bundle");
    say(&format!("wrote {bundles} into {}; they contain private keys", directory.display()));
    say(&format!(
        "run `ctool setup install` with its bundle on one host at a time, in the order of {}",
        directory.join(ORDER_FILE).display()
    ));
    if options.replace_authority || keys.stage() != Stage::Single {
        say(describe_step(keys.stage()));
    }
    if keys.stage() != Stage::Single {
        say("when every host has installed its bundle, take the next step with --replace-authority");
    }
    Ok(())
}
