//! Tests authentication, roles and CSRF protection.

use std::os::unix::fs::MetadataExt;

use crate::support::curl;
use crate::support::page::{PASSWORD, WebUi};
use crate::support::site::PAGES;
use crate::{assert_contains, between};

const EDIT: &str = "/dashboard?do=add&name=x&widget=/widget";

/// Starts the web UI with one unreachable observer and the additional configuration lines `more`.
fn start(more: &str) -> WebUi {
    let mut page = WebUi::new();
    page.start(&format!("observe: 127.0.0.1:0\n{more}"));
    page
}

fn log_in(page: &WebUi, name: &str) -> (String, String) {
    let answer = page.request("/login", &["-d", &format!("name={name}&password={PASSWORD}")]);
    assert_contains(&answer, &["Secure; HttpOnly; SameSite=Lax"]);
    let cookie = between(&answer, "set-cookie: ", ";");
    (
        cookie.to_owned(),
        format!("token={}", between(&page.request("/", &["-b", cookie]), "name=\"token\" value=\"", "\"")),
    )
}

#[test]
fn unauthenticated_clients_can_only_reach_the_login() {
    let page = start("");
    let others = [
        "/requests",
        "/order",
        "/search",
        "/accounts",
        "/account?name=admin",
        "/password",
        "/alert",
        "/dashboard",
        "/forget",
        "/events.csv",
        "/alerts.csv",
        "/widget.csv",
        "/api/v1/site",
        "/api/v1/openapi.json",
        "/x",
    ];
    for path in PAGES.map(|(_, path)| path).into_iter().chain(others) {
        assert_contains(&page.request(path, &["-H", "Remote-User: admin"]), &["HTTP/2 401"]);
    }
    assert_contains(&page.request(EDIT, &["--oauth2-bearer", "guess", "-d", ""]), &["HTTP/2 401"]);
    let login = page.request("/ha", &["-L", "--http1.1", "-H", "Accept: text/html"]);
    assert_contains(&login, &["location: /login?next=%2Fha", "content-security-policy: default-src 'none'"]);
    assert_contains(
        &page.request(between(&login, "script src=\"", "\""), &["--compressed"]),
        &["content-encoding: gzip", "immutable", "use strict"],
    );
    let plain = curl().arg(page.url.replace("https", "http")).output().unwrap();
    assert_contains(&String::from_utf8_lossy(&plain.stdout), &["begins with https://"]);

    (0..5).for_each(|_| {
        assert_contains(&page.request("/login", &["-d", "name=viewer&password=guess"]), &["HTTP/2 403"])
    });
    assert_contains(
        &page.request("/login", &["-d", &format!("name=viewer&password={PASSWORD}")]),
        &["HTTP/2 429"],
    );
    let log = page.process.as_ref().unwrap().log();
    assert!(log.contains("failed login from 127.0.0.1") && !log.contains("guess"), "{log}");
}

#[test]
fn changes_require_the_role_and_a_valid_csrf_token() {
    let page = start("");
    let [(operator, token), (viewer, viewer_token)] = ["operator", "viewer"].map(|name| log_in(&page, name));
    for (cookie, form, site, wanted) in [
        (&operator, "", "same-origin", "belongs to a different login session"),
        (&operator, &viewer_token, "same-origin", "belongs to a different login session"),
        (&operator, &token, "same-site", "was submitted from another site"),
        (&viewer, &viewer_token, "same-origin", "requires the role operator"),
        (&operator, &token, "same-origin", "location: /?dashboard=x"),
    ] {
        assert_contains(
            &page.request(EDIT, &["-b", cookie, "-d", form, "-H", &format!("Sec-Fetch-Site: {site}")]),
            &[wanted],
        );
    }
    let update = page.request("/", &["-b", &operator, "--compressed", "-H", "Coordinatool-Shown: 0"]);
    assert!(
        update.contains("<h1>Dashboard") && !update.contains(&token[6..]),
        "a shared update must not contain a user's CSRF token: {update}"
    );
    page.request("/logout", &["-b", &viewer, "-d", &viewer_token]);
    page.user("add operator");
    page.user("remove script");
    [page.request("/", &["-b", &viewer]), page.request("/", &["-b", &operator]), page.get("/")]
        .iter()
        .for_each(|answer| assert_contains(answer, &["HTTP/2 401"]));
    assert_contains(&page.user("list"), &["operator\toperator"]);
}

#[test]
fn the_proxy_header_identifies_the_user() {
    for (more, stranger) in [("", "401"), ("proxy_role: reader", "bert, viewer")] {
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
            assert_contains(&String::from_utf8_lossy(&curl.output().unwrap().stdout), &[wanted]);
        }
    }
}

fn submit(page: &WebUi, (cookie, token): &(String, String), path: &str, form: &str) -> String {
    page.request(path, &["-b", cookie, "-d", token, "-d", form])
}

#[test]
fn administrators_manage_accounts() {
    let page = start("");
    let [admin, operator, viewer] = ["admin", "operator", "viewer"].map(|name| log_in(&page, name));
    let add = |name: &str| {
        format!("do=add&name={name}&role=admin&method=password&password={PASSWORD}&repeated={PASSWORD}")
    };
    assert_contains(&page.request("/accounts", &["-b", &operator.0]), &["requires the role admin"]);
    assert_contains(&submit(&page, &operator, "/accounts", &add("anna")), &["requires the role admin"]);
    assert_contains(&page.post("/accounts", &add("anna")), &["Tokens cannot change accounts"]);
    page.user("add bert");
    for (path, form, wanted) in [
        ("/accounts", &*add("bert"), "already exists"),
        ("/accounts", &add("a%0Ab"), "invalid account name"),
        ("/account?name=admin", "do=role&role=viewer", "last administrator"),
        ("/account?name=admin", "do=remove&typed=admin", "last administrator"),
        ("/account?name=admin", "do=password", "checks your current password"),
        ("/account?name=bert", "do=token", "has no token"),
        ("/account?name=bert", "do=password&password=0123456789&repeated=0123456789", "HTTP/2 303"),
        ("/account?name=operator", "do=remove", "type operator to confirm"),
        ("/account?name=operator", "do=remove&typed=operator", "HTTP/2 303"),
        // Restoring the role must not restore the session.
        ("/account?name=viewer", "do=role&role=operator", "HTTP/2 303"),
        ("/account?name=viewer", "do=role&role=viewer", "HTTP/2 303"),
        ("/accounts", &add("anna"), "HTTP/2 303"),
        ("/account?name=admin", "do=remove&typed=admin", "HTTP/2 303"),
    ] {
        assert_contains(&submit(&page, &admin, path, form), &[wanted]);
    }
    for (cookie, _) in [admin, operator, viewer] {
        assert_contains(&page.request("/", &["-b", &cookie]), &["HTTP/2 401"]);
    }
    assert_contains(&page.request("/login", &["-d", "name=bert&password=0123456789"]), &["set-cookie"]);
    assert_eq!(page.user("list"), "script\tadmin\nbert\tviewer\nviewer\tviewer\nanna\tadmin");
    assert_contains(
        &page.wait_for_text("/events.csv?events=anna", "anna,account,"),
        &["added with the role admin"],
    );

    let answer = submit(&page, &log_in(&page, "anna"), "/account?name=script", "do=token");
    let token = between(&answer, "id=\"token\">", "<");
    assert_contains(&page.get("/"), &["HTTP/2 401"]);
    assert_contains(&page.request("/password", &["--oauth2-bearer", token]), &["has no password"]);
    let log = page.process.as_ref().unwrap().log();
    assert!(!log.contains(token) && !log.contains(PASSWORD), "{log}");
}

#[test]
fn a_password_change_ends_the_other_sessions() {
    let page = start("");
    let [here, elsewhere, operator] = ["viewer", "viewer", "operator"].map(|name| log_in(&page, name));
    let change = |session, current: &str, new: &str, repeated: &str| {
        submit(&page, session, "/password", &format!("current={current}&password={new}&repeated={repeated}"))
    };
    let new = "battery-staple";
    assert_contains(&change(&here, PASSWORD, new, "battery"), &["passwords differ"]);
    assert_contains(&change(&here, PASSWORD, "short", "short"), &["must have at least 10"]);
    let answer = change(&here, PASSWORD, new, new);
    for (cookie, wanted) in [
        (between(&answer, "set-cookie: ", ";"), "HTTP/2 200"),
        (&here.0, "HTTP/2 401"),
        (&elsewhere.0, "HTTP/2 401"),
    ] {
        assert_contains(&page.request("/", &["-b", cookie]), &[wanted]);
    }
    for (password, wanted) in [(PASSWORD, "HTTP/2 403"), (new, "HTTP/2 303")] {
        assert_contains(
            &page.request("/login", &["-d", &format!("name=viewer&password={password}")]),
            &[wanted],
        );
    }
    for _ in 0..5 {
        assert_contains(&change(&operator, "guess", new, new), &["current password is incorrect"]);
    }
    assert_contains(&change(&operator, PASSWORD, new, new), &["HTTP/2 429"]);
}
