//! Who gets in.

use std::os::unix::fs::MetadataExt;

use crate::support::curl;
use crate::support::page::{PASSWORD, Page};
use crate::support::site::PAGES;
use crate::{between, has};

const EDIT: &str = "/dashboard?do=add&name=x&widget=/widget";

/// With a server that does not answer.
fn start(more: &str) -> Page {
    let mut page = Page::new();
    page.start(&format!("observe: 127.0.0.1:0\n{more}"));
    page
}

fn log_in(page: &Page, name: &str) -> (String, String) {
    let answer = page.ask("/login", &["-d", &format!("name={name}&password={PASSWORD}")]);
    has(&answer, &["Secure; HttpOnly; SameSite=Lax"]);
    let cookie = between(&answer, "set-cookie: ", ";");
    (
        cookie.to_owned(),
        format!("token={}", between(&page.ask("/", &["-b", cookie]), "name=\"token\" value=\"", "\"")),
    )
}

#[test]
fn without_an_account_there_is_only_the_login() {
    let page = start("");
    let others = [
        "/requests",
        "/order",
        "/alert",
        "/dashboard",
        "/forget",
        "/events.csv",
        "/alerts.csv",
        "/widget.csv",
        "/api/v1/site",
        "/x",
    ];
    for path in PAGES.map(|(_, path)| path).into_iter().chain(others) {
        has(&page.ask(path, &["-H", "Remote-User: administrator"]), &["HTTP/2 401"]);
    }
    has(&page.ask(EDIT, &["--oauth2-bearer", "guess", "-d", ""]), &["HTTP/2 401"]);
    let login = page.ask("/ha", &["-L", "--http1.1", "-H", "Accept: text/html"]);
    has(&login, &["location: /login?next=%2Fha", "content-security-policy: default-src 'none'"]);
    has(
        &page.ask(between(&login, "script src=\"", "\""), &["--compressed"]),
        &["content-encoding: gzip", "immutable", "use strict"],
    );
    let plain = curl().arg(page.url.replace("https", "http")).output().unwrap();
    has(&String::from_utf8_lossy(&plain.stdout), &["begins with https://"]);

    (0..5).for_each(|_| has(&page.ask("/login", &["-d", "name=reader&password=guess"]), &["HTTP/2 403"]));
    has(&page.ask("/login", &["-d", &format!("name=reader&password={PASSWORD}")]), &["HTTP/2 429"]);
    let log = page.process.as_ref().unwrap().log();
    assert!(log.contains("failed login from 127.0.0.1") && !log.contains("guess"), "{log}");
}

#[test]
fn a_change_needs_the_role_and_a_form_of_this_login() {
    let page = start("");
    let [(operator, token), (reader, readers_token)] = ["operator", "reader"].map(|name| log_in(&page, name));
    for (cookie, form, site, wanted) in [
        (&operator, "", "same-origin", "not of your present login"),
        (&operator, &readers_token, "same-origin", "not of your present login"),
        (&operator, &token, "same-site", "comes from another site"),
        (&reader, &readers_token, "same-origin", "needs the role operator"),
        (&operator, &token, "same-origin", "location: /?dashboard=x"),
    ] {
        has(
            &page.ask(EDIT, &["-b", cookie, "-d", form, "-H", &format!("Sec-Fetch-Site: {site}")]),
            &[wanted],
        );
    }
    let update = page.ask("/", &["-b", &operator, "--compressed", "-H", "Coordinatool-Shown: 0"]);
    assert!(
        update.contains("<h1>Dashboard") && !update.contains(&token[6..]),
        "what is shared has nobody's token: {update}"
    );
    page.ask("/logout", &["-b", &reader, "-d", &readers_token]);
    page.user("add operator");
    page.user("remove script");
    [page.ask("/", &["-b", &reader]), page.ask("/", &["-b", &operator]), page.get("/")]
        .iter()
        .for_each(|answer| has(answer, &["HTTP/2 401"]));
    has(&page.user("list"), &["operator\toperator"]);
}

#[test]
fn a_proxy_says_who_it_is() {
    for (more, stranger) in [("", "401"), ("proxy_role: reader", "bert, reader")] {
        let page = start(&format!("proxy_socket: socket\n{more}"));
        page.user("add anna --proxy --role operator");
        let socket = page.directory.join("socket");
        assert_eq!(socket.metadata().unwrap().mode() & 0o777, 0o660);
        for (name, method, path, wanted) in [
            ("anna", "GET", "/", "anna, operator"),
            ("bert", "GET", "/", stranger),
            ("", "GET", "/", "401"),
            ("anna", "POST", EDIT, "403"),
        ] {
            let mut curl = curl();
            curl.arg("--unix-socket").arg(&socket).args([
                "-iX",
                method,
                "-H",
                &format!("Remote-User: {name}"),
                &format!("http://page{path}"),
            ]);
            has(&String::from_utf8_lossy(&curl.output().unwrap().stdout), &[wanted]);
        }
    }
}
