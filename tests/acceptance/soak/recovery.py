"""Reformats the file system, and recovers it with the steps of docs/policy/recover.md."""

import json
import shlex
import time

from hosts import Hosts
from model import ARCHIVED_AREAS, Area, Check, Violation
from options import TEST_DIRECTORY
from report import Report
from watch import on_all_users
from workload import ArchiveUser, User

CONFIGURATION = "/etc/coordinatool.conf"
# `ctool setup` gives a mover this file if its host also runs the HSM daemon.
MOVER_CONFIGURATION = "/etc/coordinatool/mover.conf"
# As in site-settings.yaml.
ARCHIVE_IDS = {Area.NATIVE: 1, Area.POSIX: 2}


class Recovery:
    def __init__(self, hosts: Hosts, report: Report) -> None:
        self.hosts = hosts
        self.report = report
        self.options = hosts.options
        self.roles = hosts.options.roles
        self.host = self.roles.policy[0]
        self.mount = shlex.quote(self.options.mount)
        self.source = f"--from {shlex.quote(self.options.archive_of(Area.NATIVE))}"
        self.instance = hosts.run(self.host, f"systemd-escape --path {self.mount}").strip()
        # The new archive and the new keys in redis must not have been used before.
        self.suffix = f"after-{int(time.time())}"

    def run(self, users: list[User]) -> None:
        self.wait_for_catalog()
        for session in (session for user in users for session in user.sessions()):
            session.close()

        self.report.action("the file system is reformatted")
        self.stop_services()
        self.hosts.run_site_command("reformat")
        for host in {*self.roles.hsm_hosts(), *self.roles.users}:
            self.hosts.run(host, f"mountpoint {self.mount} && ! test -e {self.mount}/{TEST_DIRECTORY}")

        self.report.action("the file system is recovered")
        self.configure_archives()
        self.start_services()
        with self.report.catching():
            for area in ARCHIVED_AREAS:
                self.recover(area)
        self.compare([user for user in users if user.area in ARCHIVED_AREAS])

    def wait_for_catalog(self) -> None:
        now = int(self.hosts.run(self.host, "date +%s"))

        def find_obstacle() -> str | None:
            listing = self.hosts.run(self.host, f"ctool recover {self.source} --list --json {self.mount}")
            latest = max((json.loads(line)["current_until"] for line in listing.splitlines()), default=0)
            return None if latest > now else "no catalog has the users' last changes"

        self.hosts.wait(Check.RECOVERY, find_obstacle)

    def unit(self, template: str) -> str:
        return shlex.quote(f"{template}@{self.instance}")

    def stop_services(self) -> None:
        for host in self.roles.policy:
            self.hosts.run(host, "systemctl disable --now coordinatool-policy")
        for host in self.roles.movers:
            self.hosts.run(host, f"systemctl disable --now {self.unit('coordinatool-native-mover')}")
            posix = self.unit("coordinatool-mover")
            self.hosts.run(host, f"! systemctl is-enabled {posix} || systemctl disable --now {posix}")
        for host in self.roles.hsm:
            self.hosts.run(host, f"systemctl disable --now {self.unit('coordinatool')}")

    def append_settings(self, host: str, file: str, lines: list[str]) -> None:
        self.hosts.run(host, f"printf '%s\\n' {shlex.join(lines)} >> {file}")

    def configure_archives(self) -> None:
        """coordinatool-mover takes over from lhsmtool_posix, which cannot read an old archive."""
        lines = []
        for area, number in ARCHIVE_IDS.items():
            old = self.options.archive_of(area)
            new = f"{old}-{self.suffix}"
            self.hosts.run(self.host, f"mkdir {shlex.quote(new)}")
            lines += [f"old_destination {number} {old}", f"destination {number} {new}"]

        for host in {*self.roles.movers, self.host}:
            existing = self.hosts.run(host, f"ls {CONFIGURATION} {MOVER_CONFIGURATION} || true")
            for file in existing.split():
                self.hosts.run(host, f"sed -i '/^destination /d' {file}")
                self.append_settings(host, file, lines)
        for host in self.roles.hsm:
            self.append_settings(host, CONFIGURATION, [f"redis_namespace {self.suffix}"])

    def start_services(self) -> None:
        for host in self.roles.hsm:
            self.hosts.run(host, f"systemctl enable --now {self.unit('coordinatool')}", Check.RECOVERY)
        for number in ARCHIVE_IDS.values():
            adopt = f"coordinatool-mover --adopt --archive {number} {self.mount}"
            self.hosts.run(self.roles.movers[0], adopt, Check.RECOVERY)
        for host in self.roles.movers:
            self.hosts.run(
                host, f"systemctl enable --now {self.unit('coordinatool-native-mover')}", Check.RECOVERY
            )

    def recover(self, area: Area) -> None:
        line = f"ctool recover {self.source} --path {TEST_DIRECTORY}/{area.value} --json {self.mount}"
        result = self.hosts.attempt(self.host, line, self.options.patience)
        (self.options.output / f"recovery-{area.value}.json").write_text(result.output)
        if result.code != 0:
            summary = result.output.splitlines()[-1:]
            raise Violation(
                Check.RECOVERY, f"`{line}` has exited with {result.code}: {summary} {result.errors}"
            )

    def compare(self, users: list[User]) -> None:
        def check_all(user: User) -> None:
            assert isinstance(user, ArchiveUser)
            try:
                user.check_all()
            except Violation as violation:
                raise Violation(Check.RECOVERY, f"after the recovery, {violation}") from violation
            self.report.observation(f"{user.name} has all its {len(user.files.blocks)} files back")

        on_all_users(self.report, users, check_all)
