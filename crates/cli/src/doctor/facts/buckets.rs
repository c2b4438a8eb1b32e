//! Lets `coordinatool-mover` test the S3 destinations of the configuration file.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use coordinatool_base::duration::span;
use coordinatool_cli_common::bucket_test::{BucketReport, COMMAND};
use tokio::process::Command;

use crate::external::{self, MOVER};

#[derive(Debug)]
pub(in crate::doctor) struct Bucket {
    /// The URL without its options.
    pub name: String,
    pub report: BucketReport,
}

/// `destinations` are the values of the `destination` lines: an archive id and a location.
pub(super) async fn test_all(
    destinations: &[String],
    fsname: Option<&str>,
    timeout: Duration,
) -> Vec<Bucket> {
    let locations = destinations.iter().filter_map(|value| value.split_whitespace().nth(1));
    let urls: BTreeSet<&str> = locations.filter(|location| location.starts_with("s3://")).collect();

    let mut buckets = Vec::new();
    for url in urls {
        let report = match fsname {
            Some(fsname) => test(url, fsname, timeout).await,
            None => BucketReport::NotStarted("the file system is unknown".to_owned()),
        };
        let name = url.split_once('?').map_or(url, |(name, _options)| name);
        buckets.push(Bucket { name: name.to_owned(), report });
    }
    buckets
}

async fn test(url: &str, fsname: &str, timeout: Duration) -> BucketReport {
    let mut mover = Command::new(external::path(MOVER));
    mover.args([COMMAND, url, fsname]).stdin(Stdio::null()).kill_on_drop(true);

    match tokio::time::timeout(timeout, mover.output()).await {
        Ok(Ok(output)) => serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            BucketReport::NotStarted(format!("this version of {MOVER} cannot test S3 buckets"))
        }),
        Ok(Err(error)) => BucketReport::NotStarted(format!("cannot run {MOVER}: {error}")),
        Err(_) => BucketReport::Failed(format!("the test did not finish within {}", span(timeout))),
    }
}
