//! The policy engine of the simulated site, and the files that it manages.

use std::fs::{self, File, FileTimes};
use std::path::Path;
use std::time::{Duration, SystemTime};

use harness::Testbed;

/// The rules leave out the files for which the simulated users and the tests submit their own requests.
pub const RULES: &str = r#"rules:
  - {name: archive, action: archive, when: path under "results", quiet: 0s}
  - {name: cold, action: release, when: last_access > 90d}
  - {name: expire, action: remove, grace: 30d}
"#;

/// Returns the settings of an API with the certificate `api` from the directory `tls`.
pub fn api_settings(address: &str, tls: &Path) -> String {
    let tls = tls.display();
    format!(
        "api_listen: {address}\nweb: admin\ntls_ca: {tls}/ca.crt\ntls_cert: {tls}/api.crt\n\
         tls_key: {tls}/api.key\n"
    )
}

pub fn create_files(bed: &Testbed) {
    for (path, mebibytes, age_days, uid) in [
        ("results/old", 4, 400, 1041),
        ("results/recent", 3, 40, 1042),
        ("scratch/input", 2, 3, 1041),
        ("scratch/output", 1, 0, 1043),
    ] {
        let path = bed.mount(0).join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, vec![b'x'; mebibytes << 20]).unwrap();
        let time = SystemTime::now() - Duration::from_secs(age_days * 86_400);
        File::open(&path).unwrap().set_times(FileTimes::new().set_accessed(time).set_modified(time)).unwrap();
        // This fails without root, which is harmless.
        let _ = std::os::unix::fs::chown(&path, Some(uid), None);
    }
}
