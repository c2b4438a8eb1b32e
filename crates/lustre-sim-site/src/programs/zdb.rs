//! `zdb -l` (`dump_label` in `cmd/zdb/zdb.c` of OpenZFS 2.1), with some fields of the first label.

use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::options::Options;

pub fn run(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("zdb", "l", arguments)?;
    let ([path], true) = (options.operands.as_slice(), options.has("l")) else {
        return Err(Exit::unsupported("zdb: any form other than -l DEVICE"));
    };

    let site = host.site()?;
    let serial = host.serial(&site, path).ok_or_else(|| Exit::new(1, format!("cannot open '{path}'")))?;
    let name = site.disk(&serial)?.label;
    let pool = site.pool(&name)?.ok_or_else(|| Exit::new(2, "failed to unpack label 0"))?;

    // The states are `POOL_STATE_ACTIVE` and `POOL_STATE_EXPORTED`.
    let state = if pool.owner.is_some() { 0 } else { 1 };
    let hostname = pool.owner.as_deref().unwrap_or("previous");
    let rule = "-".repeat(36);
    println!("{rule}\nLABEL 0\n{rule}\n    version: 5000\n    name: '{name}'\n    state: {state}");
    println!("    hostname: '{hostname}'\n    labels = 0 1 2 3");
    Ok(())
}
