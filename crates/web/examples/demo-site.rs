//! A site to look at. Run by `tests/demo_web.sh`.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a demo ends with what is wrong")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use harness::json;
use support::browser::{Browser, Input};
use support::page::PASSWORD;
use support::site::{HOSTS, PAGES, Plan, Site};

#[derive(Parser)]
#[command(bin_name = "tests/demo_web.sh")]
struct Options {
    #[arg(long, value_name = "N", default_value_t = 24, value_parser = clap::value_parser!(u16).range(2..=4000))]
    osts: u16,
    #[arg(long, value_name = "DIR")]
    shots: Option<PathBuf>,
}

fn main() {
    let Options { osts, shots } = Options::parse();
    harness::demo::end_with_everything().unwrap();
    println!("Starting a site with {osts} OSTs ...");
    Plan { osts: osts.into(), hours: 24, text: "tar.3307" }.run(|site| match shots {
        Some(directory) => shoot(site, &directory),
        None => fail_now_and_then(site),
    });
}

fn fail_now_and_then(site: &Site<'_>) {
    println!(
        "\n  {}/\n  Log in as administrator, operator or reader, with the password {PASSWORD}\n",
        site.page.url
    );
    println!("Your browser will warn of the certificate, which was made just now. Ctrl-C ends it all.");
    let pause = |seconds| std::thread::sleep(Duration::from_secs(seconds));
    for host in HOSTS.iter().rev().cycle() {
        // Whoever watches may have done it already.
        let order = |verb, body| drop(site.cluster.lock().order(&format!("hosts/{host}/{verb}"), &body));
        pause(90);
        println!("{host} crashes");
        site.crash(host);
        pause(90);
        println!("{host} is repaired");
        order("power", json!({"action": "on"}));
        pause(15);
        order("reset", json!({}));
        order("failback", json!({}));
    }
}

fn shoot(site: &Site<'_>, directory: &Path) {
    std::fs::create_dir_all(directory).unwrap();
    let browser = Browser::start(site.page, Input::Mouse);
    let shoot = |name: &str, path: &str| {
        browser.open(path);
        for (suffix, width, scheme) in
            [("light", 1440, "light"), ("dark", 1440, "dark"), ("phone", 380, "dark")]
        {
            browser.shoot(&directory.join(format!("{name}-{suffix}.png")), width, scheme);
        }
    };
    shoot("login", "/login");
    browser.log_in("administrator", "/");
    site.page.shows("/server?name=oss2", "OST0001");
    site.crash("oss2");
    site.page.shows("/fs?name=testfs0", "recovering");
    PAGES.into_iter().for_each(|(name, path)| shoot(name, path));
    shoot("order", &format!("/order?at={}&on=host&name=mds2&do=fence", site.manager));
    shoot("edit", "/dashboard?name=Overview");
    println!("The pictures are in {}", directory.display());
}
