//! Tests an S3 destination for `ctool doctor`, which contains no S3 client.

use std::process::ExitCode;

use coordinatool_cli_common::bucket_test::{BucketReport, COMMAND};
use coordinatool_cli_common::console::print;

/// Runs the test if the program's arguments are [`COMMAND`], a URL and the name of a file system.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [command, url, fsname] = &arguments[..] else { return None };
    if command != COMMAND {
        return None;
    }

    let report = test(&url.to_string_lossy(), &fsname.to_string_lossy());
    print(&format!("{}\n", serde_json::json!(report)));
    Some(ExitCode::SUCCESS)
}

#[cfg(feature = "s3")]
fn test(url: &str, fsname: &str) -> BucketReport {
    use coordinatool_archive_s3::{BucketTest, DamagedUpload as Reaction};
    use coordinatool_cli_common::bucket_test::DamagedUpload;

    let test = match BucketTest::new(url, fsname) {
        Ok(test) => test,
        Err(error) => return BucketReport::NotStarted(error.to_string()),
    };
    let damaged_upload = match test.damaged_upload() {
        Ok(Reaction::Rejected) => DamagedUpload::Rejected,
        Ok(Reaction::Stored) => DamagedUpload::Stored,
        Ok(Reaction::Confirmed) => DamagedUpload::Confirmed,
        Err(error) => return BucketReport::Failed(error.to_string()),
    };
    match (test.keeps_deleted_objects(), test.expires_copies()) {
        (Ok(keeps_deleted_objects), Ok(expires_copies)) => {
            BucketReport::Tested { damaged_upload, keeps_deleted_objects, expires_copies }
        }
        (Err(error), _) | (_, Err(error)) => BucketReport::Failed(error.to_string()),
    }
}

#[cfg(not(feature = "s3"))]
fn test(_url: &str, _fsname: &str) -> BucketReport {
    BucketReport::NotStarted("this mover was built without S3 support".to_owned())
}
