//! An archive destination in an S3 bucket.
