//! A file system with two small OSTs: OST 0 is the pool `flash`, and OST 1 the pool `disk`.

use std::fs::{self, File, FileTimes};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use harness::{ARCHIVED, Ask, RELEASED, Request, Testbed, TestbedSettings};

/// Each file takes 10% of an OST.
pub const FILE_BYTES: u64 = 100 * 1024;

/// Each pool has a directory of the same name for its files. The two directories are on different MDTs.
pub fn start(name: &str) -> Testbed {
    start_with(TestbedSettings::new(name))
}

pub fn start_with(settings: TestbedSettings) -> Testbed {
    let ost_size = format!("--ost-size={}", 10 * FILE_BYTES);
    let bed = settings.mounts(2).argument(&ost_size).argument("--time-scale=5").start();
    for (index, pool) in ["flash", "disk"].into_iter().enumerate() {
        bed.lustre().client().create_pool(pool).unwrap();
        bed.lustre().client().add_to_pool(pool, index as u32).unwrap();
        bed.lustre().make_directory(pool, index);
        lfs(&bed, &format!("setstripe -p {pool} {pool}"));
    }
    bed
}

pub fn lfs(bed: &Testbed, arguments: &str) {
    let program = bed.mount(0).join(".lustre/bin/lfs");
    bed.wait("the embedded Lustre provides lfs", || program.exists());
    let output = Command::new(program).args(arguments.split(' ')).current_dir(bed.mount(0)).output().unwrap();
    assert!(output.status.success(), "lfs {arguments}: {output:?}");
}

pub fn content(path: &Path) -> Vec<u8> {
    path.to_str().unwrap().bytes().cycle().take(FILE_BYTES as usize).collect()
}

/// Creates files in a pool. Each is named after the number of days since its last use.
pub fn create(bed: &Testbed, pool: &str, idle_days: &[u64]) -> Vec<PathBuf> {
    let create_one = |days: &u64| {
        let path = bed.mount(0).join(format!("{pool}/{days}"));
        fs::write(&path, content(&path)).unwrap();
        let time = SystemTime::now() - Duration::from_secs(days * 86_400);
        File::open(&path).unwrap().set_times(FileTimes::new().set_accessed(time).set_modified(time)).unwrap();
        path
    };
    idle_days.iter().map(create_one).collect()
}

pub fn archive(bed: &Testbed, files: &[PathBuf]) {
    bed.lustre().request(Ask::Archive, files, &Request::default());
    bed.wait("the files are archived", || {
        bed.lustre().hsm_states(files).iter().all(|state| state.flags & ARCHIVED != 0)
    });
}

/// Returns the sorted names of the released files, such as `flash/9`.
pub fn released(bed: &Testbed, files: &[PathBuf]) -> Vec<String> {
    let released =
        files.iter().filter(|file| bed.lustre().client().state(file).unwrap().flags & RELEASED != 0);
    let mut names: Vec<_> =
        released.map(|file| file.strip_prefix(bed.mount(0)).unwrap().display().to_string()).collect();
    names.sort();
    names
}

/// Describes the mirrors of a file, such as `flash disk,stale`.
pub fn mirrors(bed: &Testbed, file: &Path) -> String {
    let layout = bed.lustre().client().layout(file).unwrap();
    let words = layout.mirrors().iter().map(|mirror| {
        format!("{}{}", mirror.pool.as_deref().unwrap_or("none"), if mirror.is_stale { ",stale" } else { "" })
    });
    words.collect::<Vec<_>>().join(" ")
}
