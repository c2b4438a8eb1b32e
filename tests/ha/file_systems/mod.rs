//! Tests whole file systems, with real managers and agents on a mock site (`docs/internals/embedded-lustre.md`).
//!
//! ```ignore
//! let mut cluster = Cluster::with_site(Shape::hosts(2));          // h0 and h1, and a host `client`
//! let (mdt, ost) = (cluster.add_disk(1, &["h0", "h1"]), cluster.add_disk(8, &["h1", "h0"]));
//! cluster.write_file_system("fs", &[("MDT0000", &mdt), ("OST0000", &ost)]);
//! cluster.start_agents();
//! cluster.start_manager();
//! cluster.site().hold(&ost.serial, "after-label");                // mkfs.lustre pauses at this point ...
//! let command = cluster.order("file-systems/fs/create", &json!({}));
//! cluster.site().wait_held(&ost.serial, "after-label");
//! cluster.site().release(&ost.serial, "after-label");             // ... and continues
//! cluster.site().run("h0", "lctl get_param -n timeout");          // runs a program on a host
//! cluster.run_client("fs show fs");                               // runs the command-line client
//! cluster.mount_client("fs");
//! assert_eq!(cluster.seen_by_client("fs"), ["MDT0000", "OST0000"]);
//! ```
//!
//! Check results with `Site::ledger` and `Site::mounted`, not with the manager's status. A test fails at its
//! end if a disk was ever written or mounted while it was in use. `tests/run.sh ha::file_systems` builds the
//! programs first.

mod changes;
mod crashes;
mod drafts;
mod hsm;
mod making;
mod parameters;
mod stand_ins;
mod steering;
mod support;
mod zfs;
