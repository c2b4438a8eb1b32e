//! Checks how the server of an S3 destination treats a damaged upload and a delete.

use coordinatool_cli_common::bucket_test::{BucketReport, DamagedUpload};

use crate::doctor::facts::buckets::Bucket;
use crate::doctor::report::{Check, Finding};

pub(super) fn findings(bucket: &Bucket) -> Vec<Finding> {
    let check = Check::S3Destinations;
    let mut findings = Vec::new();
    match &bucket.report {
        BucketReport::Tested { damaged_upload, keeps_deleted_objects, expires_copies } => {
            findings.push(upload_finding(*damaged_upload));
            if *expires_copies {
                findings.push(check.failed(
                    "a lifecycle rule of the bucket expires current objects, so released files will lose their \
                     data",
                    "remove `Days` or `Date` from the rule's `Expiration`, or limit the rule to another prefix",
                ));
            }
            if *keeps_deleted_objects {
                findings.push(check.warning(
                    "the bucket has versioning enabled, so deleting a copy frees no space",
                    "add a lifecycle rule that expires noncurrent versions, and allow the mover's access \
                     key to read that rule; or add `old_versions=delete` to the URL",
                ));
            }
        }
        BucketReport::NotStarted(reason) => {
            findings.push(check.not_checked(reason, "run `ctool doctor` as root on a mover node"));
        }
        BucketReport::Failed(cause) => findings.push(check.failed(cause, "see the errors in docs/hsm/s3.md")),
    }
    findings.into_iter().map(|finding| finding.with_subject(&bucket.name)).collect()
}

fn upload_finding(damaged_upload: DamagedUpload) -> Finding {
    let check = Check::S3Destinations;
    match damaged_upload {
        DamagedUpload::Rejected => check.ok("the server rejects a damaged upload"),
        DamagedUpload::Stored => check.warning(
            "the server stores a damaged upload; the mover notices that, and repeats the upload",
            "upgrade the server, or make it verify the header Content-MD5",
        ),
        DamagedUpload::Confirmed => check.failed(
            "the server stores a damaged upload and reports it as intact, so the mover cannot notice the \
             damage",
            "use another server, or run `ctool copy verify --checksum` before you release files",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::assert_findings;
    use super::*;
    use crate::doctor::report::Status;

    #[test]
    fn only_damage_that_the_mover_cannot_notice_is_a_failure() {
        for (damaged_upload, status) in [
            (DamagedUpload::Rejected, Status::Ok),
            (DamagedUpload::Stored, Status::Warning),
            (DamagedUpload::Confirmed, Status::Failed),
        ] {
            let report =
                BucketReport::Tested { damaged_upload, keeps_deleted_objects: true, expires_copies: false };
            let found = findings(&Bucket { name: "s3://b".to_owned(), report });
            let expected = [(status, "s3://b"), (Status::Warning, "old_versions=delete")];
            assert_findings(&found, Check::S3Destinations, &expected);
        }
    }

    #[test]
    fn a_rule_that_expires_copies_is_a_failure() {
        let damaged_upload = DamagedUpload::Rejected;
        let report =
            BucketReport::Tested { damaged_upload, keeps_deleted_objects: false, expires_copies: true };
        let found = findings(&Bucket { name: "s3://b".to_owned(), report });
        assert_findings(
            &found,
            Check::S3Destinations,
            &[(Status::Ok, "s3://b"), (Status::Failed, "Expiration")],
        );
    }
}
