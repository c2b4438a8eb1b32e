//! Runs a simulated site for trying out the web UI and for taking screenshots. Started by
//! `tests/demo_web.sh`.
//!
//! To regenerate the screenshot in the manual, run this in the repository root (requires chromedriver):
//!
//! ```sh
//! tests/demo_web.sh --dashboard docs/web/dashboard.png
//! ```
#![allow(clippy::unwrap_used, clippy::panic, reason = "a demo may panic on any error")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use harness::json;
use support::browser::{Browser, Input};
use support::incidents::{Incident, SUPPORTED_OSTS};
use support::page::PASSWORD;
use support::site::{HOSTS, PAGES, Plan, Site};

#[derive(Parser)]
#[command(bin_name = "tests/demo_web.sh")]
struct Options {
    /// Number of OSTs in the simulated site
    #[arg(long, value_name = "N", default_value_t = 24)]
    #[arg(value_parser = clap::value_parser!(u16).range(2..=4000))]
    osts: u16,
    /// Play this incident instead of occasional crashes
    #[arg(long, value_name = "NAME", conflicts_with = "shots")]
    incident: Option<Incident>,
    /// Save screenshots of every page in this directory and exit
    #[arg(long, value_name = "DIR")]
    shots: Option<PathBuf>,
    /// Save a screenshot of the dashboard as this PNG file and exit
    #[arg(long, value_name = "FILE", conflicts_with = "shots")]
    dashboard: Option<PathBuf>,
}

fn main() {
    let Options { osts, incident, shots, dashboard } = Options::parse();
    if incident.is_some() && !SUPPORTED_OSTS.contains(&osts.into()) {
        eprintln!("--incident needs {} to {} OSTs", SUPPORTED_OSTS.start(), SUPPORTED_OSTS.end());
        std::process::exit(2);
    }
    harness::demo::install_cleanup_handlers().unwrap();
    println!("Starting a simulated site with {osts} OSTs ...");
    let plan = Plan { osts: osts.into(), hours: 24, text: "tar.3307", short_periods: osts < 100 };
    plan.run(|site| match (shots, dashboard, incident) {
        (Some(directory), ..) => save_all_screenshots(site, &directory),
        (None, Some(file), _) => save_dashboard_screenshot(site, incident, &file),
        (None, None, Some(incident)) => play(site, incident),
        (None, None, None) => simulate_failures(site),
    });
}

fn save_dashboard_screenshot(site: &Site<'_>, incident: Option<Incident>, file: &Path) {
    site.wait_for_rates();
    let browser = Browser::start(site.page, Input::Mouse);
    browser.log_in("operator", "/");
    if let Some(incident) = incident {
        incident.start(site);
        support::wait("the incident", || incident.is_diagnosed(site).then_some(()));
        browser.open("/");
    }
    browser.screenshot(file, 1440, "light");
    println!("Saved the screenshot as {}", file.display());
}

fn print_login(site: &Site<'_>) {
    println!("\n  {}/\n  Log in as admin, operator or viewer with the password {PASSWORD}\n", site.page.url);
    println!("Your browser will warn about the newly generated certificate. Press Ctrl-C to stop the demo.");
}

fn play(site: &Site<'_>, incident: Incident) {
    print_login(site);
    site.wait_for_rates();
    incident.start(site);
    println!(
        "The incident has begun. The dashboard names its cause within {} s.",
        incident.time_limit().as_secs()
    );
    loop {
        std::thread::park();
    }
}

fn simulate_failures(site: &Site<'_>) {
    support::disks::add_file_system_and_free_disks(&site.cluster.lock());
    print_login(site);
    let pause = |seconds| std::thread::sleep(Duration::from_secs(seconds));
    for host in HOSTS.iter().rev().cycle() {
        // Ignore errors: the user may already have run the same command in the web UI.
        let order = |verb, body| drop(site.cluster.lock().order(&format!("hosts/{host}/{verb}"), &body));
        pause(90);
        println!("Simulating a crash of {host}");
        site.crash(host);
        pause(90);
        println!("Powering {host} on and failing back");
        order("power", json!({"action": "on"}));
        pause(15);
        order("reset", json!({}));
        order("failback", json!({}));
    }
}

fn save_all_screenshots(site: &Site<'_>, directory: &Path) {
    std::fs::create_dir_all(directory).unwrap();
    support::disks::add_file_system_and_free_disks(&site.cluster.lock());
    let browser = Browser::start(site.page, Input::Mouse);
    let screenshot = |name: &str, path: &str| {
        browser.open(path);
        for (suffix, width, scheme) in
            [("light", 1440, "light"), ("dark", 1440, "dark"), ("phone", 380, "dark")]
        {
            browser.screenshot(&directory.join(format!("{name}-{suffix}.png")), width, scheme);
        }
    };
    screenshot("login", "/login");
    browser.log_in("admin", "/");
    site.page.wait_for_text("/server?name=oss2", "OST0001");
    site.crash("oss2");
    site.page.wait_for_text("/fs?name=testfs0", "recovering");
    PAGES.into_iter().for_each(|(name, path)| screenshot(name, path));
    screenshot("order", &format!("/order?at={}&on=host&name=mds2&do=fence", site.manager));
    screenshot("edit", "/dashboard?name=Overview");
    println!("Saved the screenshots in {}", directory.display());
}
