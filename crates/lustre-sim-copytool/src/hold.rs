//! Lets a test block actions by creating files in a directory (`--hold`).

use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// Blocks while `directory` contains a file named `all`, or a file named after the action's data (without its
/// NUL padding). If the data is not a valid file name, only `all` blocks the action.
pub fn wait(directory: &Path, data: &[u8]) {
    let end = data.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let name = Path::new(std::ffi::OsStr::from_bytes(&data[..end]));
    let own = (name.components().count() == 1 && !data[..end].contains(&0)).then(|| directory.join(name));
    let all = directory.join("all");
    while all.exists() || own.as_ref().is_some_and(|own| own.exists()) {
        std::thread::sleep(Duration::from_millis(10));
    }
}
