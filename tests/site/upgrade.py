#!/usr/bin/python3 -B
"""Upgrades the simulated site of lab.py under load, and goes back, as docs/site/upgrade.md describes it.

tests/upgrade.sh builds the packages and runs this. After a failure, the directory with the logs is kept.
"""

import argparse
import itertools
import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import lab
import layout
import old_site
import outages
from driver import PATIENCE_SECONDS, Failure, Site, require, wait
from layout import DAEMON_UNIT, LAB, MOVER_UNIT
from old_site import DAEMONS, MOVERS, POLICY_HOST, WEB_HOST

SOURCE = Path(__file__).resolve().parents[2]
INDEX_DIRECTORY = f"/var/lib/coordinatool-policy/{layout.FSNAME}"
INDEX_BACKUP = "/root/index.sqlite"
# The number of files that the load keeps rewriting, and that each phase leaves untouched for the later ones.
FILE_COUNT = 8
# The new policy engine records the deletion of this file, and the old one brings it back.
DELETED_FILE = "deleted-before-going-back"
# The exit code of `ctool undelete` if no deleted file has the path.
NO_MATCH = 3


def packages_of(host: str) -> list[str]:
    """Returns the packages of a site that was configured by hand."""
    if host in layout.SERVERS:
        return ["coordinatool-agent"]
    if host in MOVERS:
        return ["coordinatool-mover"]
    if host == POLICY_HOST:
        return ["coordinatool-policy", "coordinatool-client"]
    return ["coordinatool", "coordinatool-client", *(["coordinatool-web"] if host == WEB_HOST else [])]


class BusySite(Site):
    """A site whose load restores and rewrites old files, so that each release reads the other's copies."""

    def __init__(self, directory: Path, uses_setup: bool, restores_index: bool) -> None:
        super().__init__(directory)
        self.uses_setup = uses_setup
        self.restores_index = restores_index
        self.contents: dict[str, str] = {}
        self.releases: dict[str, str] = {}
        self.trips = itertools.count()

    def store(self, names: list[str]) -> None:
        """Writes new content to the files, and archives and releases them."""
        paths = " ".join(names)
        content = os.urandom(8).hex()
        steps = [
            f"cd {layout.MOUNT}",
            f"for name in {paths}; do echo $name {content} > $name; done",
            f"lustre-sim archive {paths}",
            f"lustre-sim wait --timeout {PATIENCE_SECONDS} state --set archived --clear dirty {paths}",
            f"lustre-sim release {paths}",
        ]
        self.run("login1", " && ".join(steps))
        self.contents |= {name: f"{name} {content}\n" for name in names}

    def check_restore(self, names: list[str]) -> None:
        for name in names:
            content = self.run("login1", f"lustre-sim read {layout.MOUNT}/{name}")
            require(content == self.contents[name], f"{name} was restored as {content!r}")

    def round_trip(self) -> None:
        trip = next(self.trips)
        names = [f"busy-{(2 * trip + number) % FILE_COUNT}" for number in range(2)]
        self.check_restore([name for name in names if name in self.contents])
        self.store(names)

    def await_round_trip(self) -> None:
        """Waits until the load has made enough requests to contain a whole round trip."""
        before = len(self.requests())
        wait("the load has advanced", lambda: len(self.requests()) >= before + 8)

    def leading_manager(self) -> str:
        leaders = wait(
            "a manager leads", lambda: [one for one in self.ha_status()["managers"] if one["leads"]]
        )
        return str(leaders[0]["host"])

    def active_daemon(self) -> str:
        return str(wait("a daemon is active", lambda: self.hsm_status()["failover"].get("active")))

    def has_all_standbys(self) -> bool:
        ha = self.ha_status()
        hsm = self.hsm_status()
        require(all(host["state"] == "connected" for host in ha["hosts"]), f"servers: {ha['hosts']}")
        require(all(group["phase"] == "running" for group in ha["groups"]), f"targets: {ha['groups']}")
        managers = sorted(manager["host"] for manager in ha["managers"])
        require(managers == self.managers, f"managers: {managers}")

        failover = hsm["failover"]
        is_healthy = [daemon["healthy"] for daemon in failover.get("daemons", [])]
        require(failover.get("serving") and is_healthy == [True, True], f"daemons: {failover}")
        movers = self.connected_movers()
        require(movers == MOVERS, f"connected movers: {movers}")
        return True

    def install(self, host: str, release: str) -> None:
        """A host that is part of two steps gets its packages in the first."""
        if self.releases.get(host) == release:
            return
        self.releases[host] = release
        packages = layout.packages(host) if self.uses_setup else packages_of(host)
        files = " ".join(f"{LAB}/{release}/{package}_*.deb" for package in packages)
        self.run(host, f"dpkg --force-confold --install {files}")


@dataclass(frozen=True)
class Step:
    """One step of the page."""

    # The hosts, in the order in which they are upgraded.
    hosts: Callable[[BusySite], list[str]]
    commands: str


def with_last(hosts: list[str], last: str) -> list[str]:
    return sorted(hosts, key=lambda host: host == last)


def read_steps() -> list[Step]:
    """Takes the order and the commands from the page, and finds each step's hosts by its unit."""
    hosts_by_unit: dict[str, Callable[[BusySite], list[str]]] = {
        "coordinatool-agent": lambda _: layout.SERVERS,
        "coordinatool-ha": lambda site: with_last(layout.MANAGERS, site.leading_manager()),
        DAEMON_UNIT: lambda site: with_last(DAEMONS, site.active_daemon()),
        MOVER_UNIT: lambda _: MOVERS,
        "coordinatool-policy": lambda _: [POLICY_HOST],
        "coordinatool-web": lambda _: [WEB_HOST],
    }
    page = (SOURCE / "docs/site/upgrade.md").read_text()
    blocks = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    steps = [Step(hosts_by_unit.pop(block.split()[2]), block) for block in blocks]
    require(not hosts_by_unit, f"the page does not restart {list(hosts_by_unit)}")
    return steps


def back_up_index(site: Site) -> None:
    page = (SOURCE / "docs/site/backup.md").read_text()
    command = next(line for line in page.splitlines() if "VACUUM INTO" in line)
    site.run(POLICY_HOST, command.replace("/backup/index.sqlite", INDEX_BACKUP))


def restore_index(site: Site) -> None:
    journal = f"{layout.MOUNT}/.coordinatool-policy/deleted.journal"
    steps = [
        "systemctl stop coordinatool-policy",
        f"mv {journal} {journal}.newer",
        f"rm {INDEX_DIRECTORY}/index.sqlite*",
        f"cp {INDEX_BACKUP} {INDEX_DIRECTORY}",
    ]
    site.run(POLICY_HOST, " && ".join(steps))


def switch_host(site: BusySite, host: str, step: Step, release: str) -> None:
    """Installs a release on one host, and waits until the whole site works again."""
    print(f"  {host}: {step.commands.strip().splitlines()[0]}", flush=True)
    if host == POLICY_HOST and release == "old" and site.restores_index:
        restore_index(site)
    site.install(host, release)

    if host in MOVERS:
        site.ctool(f"mover drain {host} --wait --server {','.join(DAEMONS)}")
    site.run(host, f"set -e\n{step.commands}")
    if host in MOVERS:
        site.ctool(f"mover undrain {host} --server {','.join(DAEMONS)}")
    if host == POLICY_HOST:
        wait("the engine accepts a scan", lambda: site.run(host, "ctool policy scan"))

    wait(f"{host} is back", site.has_all_standbys)
    site.await_round_trip()


def check_policy_engine(site: Site) -> None:
    name = f"{layout.MOUNT}/auto-{os.urandom(6).hex()}"
    site.run("login1", f"date > {name}")
    wait("the engine has archived a file", lambda: "archived" in site.run("login1", f"lfs hsm_state {name}"))


def check_web(site: Site) -> None:
    """The account is from before the upgrade."""

    def get(path: str) -> str:
        header = "Authorization: Bearer $(cat /root/token)"
        return site.run(WEB_HOST, f'curl -fsSk -H @- https://{WEB_HOST}:8043{path} <<< "{header}"')

    wait("the web UI shows the site", lambda: "OST0003" in get("/ha") and "mover2" in get("/hsm"))


def check_no_replaced_program_runs(site: Site, hosts: list[str]) -> None:
    for host in hosts:
        programs = site.run(host, "readlink /proc/[0-9]*/exe || true")
        require("(deleted)" not in programs, f"{host} still runs a program of the other release:\n{programs}")


def switch_site(site: BusySite, steps: list[Step], release: str) -> None:
    """Only the leading manager and the active daemon may hand over, once each."""
    print(f"Installing the {release} release", flush=True)
    mounts = site.disk_events("mounted")
    start = time.time()

    with site.under_load():
        for step in steps:
            hosts = step.hosts(site)
            for host in hosts:
                leaders = {site.leading_manager(), site.active_daemon()}
                switch_host(site, host, step, release)
                if host not in leaders or hosts == [WEB_HOST]:
                    now = {site.leading_manager(), site.active_daemon()}
                    require(now == leaders, f"{now} have replaced {leaders} during the upgrade of {host}")
            check_policy_engine(site)
            check_web(site)

    require(site.disk_events("mounted") == mounts, "a target has moved")
    ends = [event for event in site.events(start) if event.is_unplanned()]
    require(not ends, f"a service has crashed, or a host was fenced: {ends}")
    check_no_replaced_program_runs(site, [host for step in steps for host in step.hosts(site)])


def check_upgraded_site(site: BusySite) -> None:
    """The units that the old release has enabled must now also start when Lustre is mounted late."""
    for host, unit in (("hsm1", DAEMON_UNIT), ("mover1", MOVER_UNIT)):
        site.run(host, f"test -L /etc/systemd/system/mnt-lustre.mount.wants/{unit}.service")

    if site.uses_setup:
        with site.undisturbed():
            require("ctool setup apply" in site.setup("status"), "the status does not ask for an apply")
            site.setup("apply -y")
        outages.cut_power_clients_first(site)


def delete_archived_file(site: BusySite) -> None:
    path = f"{layout.MOUNT}/{DELETED_FILE}"
    site.store([DELETED_FILE])

    # `undelete` waits until the engine has read the changelog. The engine then has the file's attributes.
    site.run(POLICY_HOST, f"ctool undelete --list {path}", code=NO_MATCH)
    site.run("login1", f"rm {path}")
    site.run(POLICY_HOST, f"ctool undelete --list {path}")


def upgrade_and_go_back(site: BusySite) -> None:
    steps = read_steps()
    print("Setting up the old release", flush=True)
    for host in layout.SITE_HOSTS:
        site.install(host, "old")
    if site.uses_setup:
        old_site.configure_with_setup(site)
    else:
        old_site.configure(site)
    wait("the old site is ready", site.has_all_standbys)
    check_policy_engine(site)
    check_web(site)
    back_up_index(site)

    for release, order in (("new", steps), ("old", steps[::-1])):
        kept = [f"before-{release}-{number}" for number in range(FILE_COUNT)]
        site.store(kept)
        switch_site(site, order, release)
        site.check_restore(kept)
        if release == "new":
            check_upgraded_site(site)
            if not site.restores_index:
                delete_archived_file(site)

    if not site.restores_index:
        site.run(POLICY_HOST, f"ctool undelete {layout.MOUNT}/{DELETED_FILE}")
    site.check_restore(list(site.contents))
    print(f"All {len(site.requests())} requests have succeeded.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    lab.add_options(parser)
    parser.add_argument("--old", type=Path, required=True, help="the directory of the old Debian packages")
    parser.add_argument("--setup", action="store_true", help="configure the old release with `ctool setup`")
    parser.add_argument("--restore-index", action="store_true", help="the old engine cannot read a new index")
    options = parser.parse_args()
    lab.exit_on_sigterm()

    directory = Path(tempfile.mkdtemp(prefix="upgrade-")).resolve()
    packages = {"old": options.old, "new": options.build / "packages"}
    try:
        with lab.running(directory, options.programs, options.build, packages):
            upgrade_and_go_back(BusySite(directory, options.setup, options.restore_index))
    except Failure as failure:
        sys.exit(f"FAILED: {failure}\n`journalctl -D {directory}/logs/HOST` shows a host's log.")
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
