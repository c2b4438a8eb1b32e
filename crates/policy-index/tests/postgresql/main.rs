//! Tests of the index with a PostgreSQL server.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "../index/conformance.rs"]
mod conformance;
#[path = "../index/reports.rs"]
mod reports;
#[allow(dead_code, reason = "the tests with SQLite use the rest")]
#[path = "../index/support.rs"]
mod support;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use coordinatool_policy_core::config::IndexLocation;
use coordinatool_policy_core::ports::{Error, Index, Transaction};
use coordinatool_policy_index::Database;
use harness::Postgres;

use crate::conformance::{CASES, Site};
use crate::support::{activate, all_rows, assert_index_error, assert_message, commit, row};

#[test]
fn conforms() {
    let server = Postgres::start(&["max_connections=40"]);
    for case in CASES {
        server.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public");
        case(&Site {
            location: IndexLocation::Postgres { url_file: server.url_file() },
            sql: &|sql| drop(server.sql(sql)),
        });
    }
}

#[test]
fn an_engine_survives_a_server_crash_unless_another_takes_over() {
    let mut server = Postgres::start(&["synchronous_commit=off", "wal_writer_delay=10s"]);
    let location = IndexLocation::Postgres { url_file: server.url_file() };
    let first = activate(&location);
    assert_eq!(all_rows(&first), []);
    commit(&first, |change| change.put_rows = vec![row(1, 7)]);
    server.stop();
    assert_index_error(first.commit(&Transaction::default()));
    assert_index_error(first.document("key"));
    server.restart(&[]);
    commit(&first, |change| change.put_rows = vec![row(2, 7)]);
    assert_eq!(all_rows(&first), [row(1, 7), row(2, 7)]);
    assert!(Database::activate(&location).unwrap().is_none());

    server.restart(&[]);
    let second = activate(&location);
    assert!(first.commit(&Transaction::default()).is_err());
    assert_eq!(first.commit(&Transaction::default()), Err(Error::Superseded));
    drop(second);
    assert_eq!(first.commit(&Transaction::default()), Err(Error::Superseded));
}

#[test]
fn tls_is_verified_and_never_skipped() {
    // An address of its own lets the server use the default port.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let host = format!("127.{}.{middle}.{low}", high | 0x80);
    let listen = format!("listen_addresses={host}");
    let mut server = Postgres::start(&[&listen]);
    let identity = rcgen::generate_simple_self_signed(["db.test".to_owned()]).unwrap();
    let trusted = server.write_private("ca.pem", &identity.cert.pem());
    let location = |file: &str, name: &str, password: &str, roots: &str| {
        let url = format!(
            "postgresql://postgres:{password}@{name}/postgres?hostaddr={host}&sslmode=require&sslrootcert={roots}"
        );
        IndexLocation::Postgres { url_file: server.write_private(file, &url) }
    };
    let roots = trusted.to_str().unwrap();
    let good = location("good", "db.test", "s%40cret", roots);
    let bad = [
        (location("name", "other.test", "s%40cret", roots), "not valid for name"),
        (location("roots", "db.test", "s%40cret", "system"), "UnknownIssuer"),
        (location("password", "db.test", "wrong", roots), "password authentication failed"),
    ];
    assert_message(Database::activate(&good), "does not support TLS");

    server.sql("ALTER ROLE postgres PASSWORD 's@cret'");
    server.install("server.crt", &identity.cert.pem());
    server.install("server.key", &identity.signing_key.serialize_pem());
    server.install("pg_hba.conf", "local all all trust\nhostssl all all all scram-sha-256\n");
    server.restart(&[&listen, "ssl=on"]);
    assert_eq!(all_rows(&activate(&good)), []);
    for (location, cause) in bad {
        assert_message(Database::open(&location), cause);
    }

    let url_file = server.url_file();
    fs::set_permissions(&url_file, Permissions::from_mode(0o644)).unwrap();
    assert_index_error(Database::open(&IndexLocation::Postgres { url_file }));
}

#[test]
fn errors_name_the_operation_or_the_fix() {
    let mut server = Postgres::start(&[]);
    let url_file = server.url_file();
    let location = IndexLocation::Postgres { url_file: url_file.clone() };
    let index = activate(&location);

    server.stop();
    assert_message(index.commit(&Transaction::default()), "cannot write to the index in PostgreSQL");
    assert_message(index.document("key"), "cannot read");

    fs::set_permissions(&url_file, Permissions::from_mode(0o644)).unwrap();
    assert_message(Database::open(&location), "chmod 600");
}

#[test]
fn format_3_is_read_from_postgresql() {
    let server = Postgres::start(&[]);
    server.sql(include_str!("../../../../tests/data/formats/policy-index-3.sql"));
    reports::check_filled(&activate(&IndexLocation::Postgres { url_file: server.url_file() }));
}
