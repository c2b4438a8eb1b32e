//! Tests sorting, the search box, and that the time range stays while navigating.

use coordinatool_web::time::now;

use crate::support::browser::{Browser, Input};
use crate::support::page::WebUi;
use crate::support::site::{PAGES, SLOW_OST};
use crate::{PLAN, assert_contains, between};

#[test]
fn sorting_covers_all_pages_of_a_table() {
    let mut page = WebUi::new();
    page.start(&(1..=60).map(|number| format!("observe: oss{number}=127.0.0.1:0\n")).collect::<String>());
    for (query, wanted) in [
        ("", Vec::from_iter(1..=50)),
        ("servers_sort=unknown", (1..=50).collect()),
        ("servers_sort=-Server", (11..=60).rev().collect()),
        ("servers_sort=-Server&servers_page=2", (1..=10).rev().collect()),
        ("servers_sort=-Server&servers=oss6", vec![60, 6]),
    ] {
        let answer = page.get(&format!("/servers?{query}"));
        let rows = between(&answer, "<tbody>", "</tbody>").split_terminator("</tr>");
        let numbers: Vec<u32> = rows.map(|row| between(row, ">oss", "<").parse().unwrap()).collect();
        assert_eq!(numbers, wanted, "{query}");
    }
}

#[test]
fn the_time_range_stays_while_searching_and_sorting() {
    PLAN.run(|site| {
        let page = site.page;
        for (_, path) in PAGES {
            let separator = if path.contains('?') { '&' } else { '?' };
            let answer = page.wait_for_text(&format!("{path}{separator}span=6h"), "HTTP/2 200");
            for link in answer.split("<a ").skip(1).map(|rest| between(rest, "href=\"", ">")) {
                let has_range = ["span=", "from=", "data-range"].iter().any(|part| link.contains(part));
                assert!(has_range || !link.starts_with('/'), "{path} links to {link}");
            }
        }
        for (query, wanted) in [
            ("OSS1", "location: /server?name=oss1\r"),
            ("10.1.1.1@o2ib", "location: /server?name=mds1\r"),
            ("wrf.exe.1041", "location: /job?name=wrf.exe.1041\r"),
            ("1041", "location: /user?name=1041\r"),
            ("10.1.0.2@o2ib", "location: /client?name="),
            ("%3Cb%3E", "value=\"&lt;b&gt;\""),
        ] {
            page.wait_for_text(&format!("/search?find={query}"), wanted);
        }
        assert_contains(&page.get("/search?find=[0x12"), &["Cannot look up the file"]);

        let browser = Browser::start(page, Input::Mouse);
        browser.log_in("viewer", "/");
        let start = now() - 1800;
        browser.fill("from", &jiff::Timestamp::from_second(start as i64).unwrap().to_string());
        browser.fill("to", &(start + 600).to_string());
        browser.press("Set range");
        browser.fill("find", SLOW_OST);
        browser.press("Find");
        browser.wait_for_text("h1", SLOW_OST);
        browser.press("Servers");
        browser.press("Sort servers by Server");
        browser.press("Sort servers by Server");
        browser.wait_for_text("#servers tbody th", "oss12 oss11 oss2 oss1 mds2 mds1");
        assert_contains(&browser.address(), &[&format!("from={start}&to={}", start + 600)]);
        browser.press_element(r#"//main/header//a[@data-range="own"]"#);
        assert_eq!(browser.address(), "/servers?servers_sort=-Server");

        let color_of_oss11 = |query: &str| {
            browser.open(&format!("/widget?by=server&{query}"));
            browser.wait_for_text(".legend", "oss11");
            let entry = "[...document.querySelectorAll('.legend li')].find(li => \
                li.innerText.includes('oss11'))";
            browser
                .eval(&format!("getComputedStyle({entry}.querySelector('path')).stroke"), "")
                .as_str()
                .unwrap()
                .to_owned()
        };
        assert_eq!(color_of_oss11("figure=cpu"), color_of_oss11("figure=write&only=scratch"));

        let fid = format!("[{}]", site.failed.fids()[0].trim_matches(['[', ']']));
        let lfs = format!(
            "#!/bin/sh\n[ \"$1:$2\" = 'path2fid:/lustre/a b' ] && exec echo '{fid}'\n\
            echo No such file >&2\nexit 2\n"
        );
        harness::write_program(&page.directory.subdirectory("bin").join("lfs"), &lfs);
        assert_contains(&page.get("/search?find=/lustre/a+b"), &[&format!("{fid} in testfs0")]);
        assert_contains(&page.get("/search?find=/lustre/c"), &["(No such file)"]);
        browser.open("/search?find=/lustre/a+b");
        browser.assert_text("main", "requires the role operator");
        browser.open(&format!("/search?find={fid}"));
        browser.press(&format!("{fid} in testfs0"));
        browser.wait_for_text("main", "File too large");
    });
}
