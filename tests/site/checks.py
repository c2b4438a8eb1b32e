"""Checks that the services of the simulated site do their work."""

import json
import time

import layout
from driver import Site, wait
from verdict import check_one_verdict, no_alert


def check_policy_engine(site: Site) -> None:
    name = f"{layout.MOUNT}/auto-{time.monotonic_ns()}"
    site.run("login1", f"date > {name}")
    check = f"ctool policy run auto >/dev/null; lfs hsm_state {name}"
    wait("the policy engine has archived a file", lambda: "archived" in site.run("policy1", check))


def check_web(site: Site) -> None:
    """Waits until the web UI, with a certificate from the present authority, reaches all services."""
    token = site.run("mgmt1", f"coordinatool-web user add check{time.monotonic_ns()} --token").strip()
    curl = "curl -fsS -H @- --cacert /etc/coordinatool/ca/ca.crt https://mgmt1:8043"

    def get(path: str) -> str:
        return site.run("mgmt1", f"{curl}{path}", f"Authorization: Bearer {token}")

    # The manager reports the targets, and the daemon the movers.
    wait(
        "the web UI shows the site",
        lambda: f"{layout.FSNAME}-OST0003" in get("/ha") and "mover2" in get("/hsm"),
    )

    def faults() -> set[str]:
        return {alert["fault"] for alert in json.loads(get("/api/v1/site"))["response"]["alerts"]}

    outages = {"observer_silent", "hsm_daemon_down", "policy_engine_down"}
    wait("the web UI reaches all services", lambda: not outages & faults())


def check_site(site: Site) -> None:
    """Waits until every service works and has its standbys, and setup has nothing to do."""
    wait("all standbys are ready", site.has_all_standbys)
    wait("all movers are connected", lambda: site.connected_movers() == ["mover1", "mover2"])
    site.round_trip()
    check_policy_engine(site)
    check_web(site)
    check_one_verdict(site, no_alert)
    wait("setup has nothing to do", lambda: site.setup("status"))
