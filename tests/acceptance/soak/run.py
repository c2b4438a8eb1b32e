#!/usr/bin/python3 -B
"""Runs the soak test. See `--help`, and docs/internals/soak.md."""

import json
import shlex
import signal
import sys
import threading

import model
import watch
from faults import Faults
from hosts import Hosts
from model import ARCHIVED_AREAS, Area, Check, Violation, Work
from options import TEST_DIRECTORY, Options, parse_options
from recovery import ARCHIVE_IDS, Recovery
from report import Report
from schedule import plan_round
from workload import ArchiveUser, ScratchUser, User

# The rules of site-settings.yaml that start in dry-run mode.
RULES_TO_ENABLE = ["soak-release", "soak-remove", "soak-purge"]
USERS_PER_AREA = 2
# The first fault should find released files.
WARM_UP_SECONDS = 45
USER_CHECKS = {Check.CONTENT, Check.NAMES, Check.ERRORS, Check.PURGE, Check.WAITING}
WRONG_OPTIONS = 2


def check_site(hosts: Hosts) -> None:
    """Changes nothing. Each client must have the confirmed file system, and no server another one."""
    options = hosts.options
    mount = shlex.quote(options.mount)
    for host in sorted({*options.roles.hsm_hosts(), *options.roles.users}):
        name = hosts.run(host, f"lfs df {mount}").partition("-OST")[0].split()[-1]
        if name != options.fsname:
            raise Violation(Check.TEST, f"{options.mount} on {host} is `{name}`, not `{options.fsname}`")

    for host in options.roles.servers:
        for target in watch.targets_in(hosts.run(host, "lctl dl || true")):
            if target.rpartition("-")[0] != options.fsname:
                raise Violation(Check.TEST, f"{host} also serves {target}, which the faults would hit")

    for host in options.roles.users:
        mount_options = hosts.run(host, f"findmnt --noheadings --output=OPTIONS {mount}").strip().split(",")
        if {"noatime", "relatime"} & set(mount_options):
            raise Violation(Check.TEST, f"{host} hides reads from the purge; mount Lustre with `strictatime`")

    if hosts.attempt(options.roles.users[0], f"test -e {mount}/{TEST_DIRECTORY}").code == 0:
        raise Violation(Check.TEST, f"{options.mount}/{TEST_DIRECTORY} is left from another run; delete it")


class Soak:
    def __init__(self, options: Options) -> None:
        self.options = options
        self.hosts = Hosts(options)
        self.report = Report(options)
        areas = enumerate(ARCHIVED_AREAS * USERS_PER_AREA, start=1)
        self.archive_users = [ArchiveUser(self.report, number, area) for number, area in areas]
        self.users: list[User] = [*self.archive_users, ScratchUser(self.report, len(self.archive_users) + 1)]
        self.faults = Faults(self.hosts, self.report, self.archive_users)
        self.is_interrupted = threading.Event()

    def run(self) -> None:
        self.prepare()
        must_stop = threading.Event()
        mounts = watch.MountWatch(self.hosts, self.report)
        mounts.start(must_stop)
        for user in self.users:
            threading.Thread(target=user.work, args=(must_stop,), daemon=True).start()
        try:
            self.run_rounds()
        finally:
            must_stop.set()
        if self.is_interrupted.is_set():
            return

        with self.report.catching():
            mounts.finish()
            self.report.completed_checks |= {Check.MOUNTS, Check.HEALTH}
        self.read_all_files()
        if not any(user.has_failed for user in self.users):
            self.report.completed_checks |= USER_CHECKS
        with self.report.catching():
            self.check_work()

        if "reformat" in self.options.commands:
            Recovery(self.hosts, self.report).run(self.users)
            if not any(user.has_failed for user in self.archive_users):
                self.report.completed_checks.add(Check.RECOVERY)
        else:
            self.report.action("the recovery is not run: it needs --reformat")
        self.report.completed_checks.add(Check.TEST)

    def prepare(self) -> None:
        for user in self.users:
            directory = shlex.quote(user.directory)
            self.hosts.run(user.host, f"install -d -o {self.options.uid} {directory} && sync -f {directory}")
            self.hosts.run(user.host, "command -v python3 && command -v rsync")
        for rule in RULES_TO_ENABLE:
            self.hosts.run(self.options.roles.managers[0], f"ctool policy enable {rule}")
        watch.wait_until_healthy(self.hosts, self.report)
        self.hosts.wait(Check.TEST, self.find_missing_mover)

    def find_missing_mover(self) -> str | None:
        """An idle site is healthy even if one of its copytools has never started."""
        movers = json.loads(self.hosts.run(self.options.roles.managers[0], "ctool mover list --json"))
        served = {number for mover in movers if mover["connected"] for number in mover["archive_ids"]}
        missing = sorted(set(ARCHIVE_IDS.values()) - served)
        return f"no mover serves the archive ids {missing}" if missing else None

    def run_rounds(self) -> None:
        """A calm follows each round, because a later fault could end a wait that would last for good."""
        self.is_interrupted.wait(WARM_UP_SECONDS)
        for number in range(1, self.options.rounds + 1):
            self.report.action(f"round {number} begins")
            self.faults.run_round(
                plan_round(self.options.seed, number, self.options.roles), self.is_interrupted
            )
            if self.is_interrupted.is_set():
                return

            self.report.action("the faults have stopped")
            health = threading.Thread(target=self.check_health, daemon=True)
            health.start()
            try:
                watch.wait_for_users(self.report, self.users, self.faults.have_ended)
                watch.on_all_users(self.report, self.users, lambda _: None)
            finally:
                health.join()
            if self.report.violations or number == self.options.rounds:
                return
            self.read_all_files()

    def check_health(self) -> None:
        with self.report.catching():
            watch.wait_until_healthy(self.hosts, self.report)

    def read_all_files(self) -> None:
        self.report.action("the users read all their files")
        watch.on_all_users(self.report, self.users, lambda user: user.check_all())

    def check_work(self) -> None:
        def find_unarchived() -> str | None:
            unarchived: list[str] = []

            def look(user: User) -> None:
                unarchived.extend(
                    f"{user.name}/{name}" for name in user.session.perform("unarchived")["names"]
                )

            watch.on_all_users(self.report, list(self.archive_users), look)
            return f"these files have no current copy: {unarchived}" if unarchived else None

        with self.report.catching():
            self.hosts.wait(Check.WORK, find_unarchived)
        for area in ARCHIVED_AREAS:
            self.count_removed_copies(area)
        model.check_work(self.report.work)
        self.report.completed_checks.add(Check.WORK)

    def count_removed_copies(self, area: Area) -> None:
        """A copy in the mover's trash, below `.coordinatool`, counts as removed."""
        archive = shlex.quote(self.options.archive_of(area))
        find = f"find {archive} -ignore_readdir_race -name .coordinatool -prune -o -type f -printf '%f\\n'"
        copies = set(self.hosts.run(self.options.roles.movers[0], find).split())

        users = [user for user in self.archive_users if user.area == area]
        deletions = {fid: moment for user in users for fid, moment in user.deletions.items()}
        remaining = [fid for fid in deletions if fid in copies]
        self.report.count(area, Work.REMOVED, len(deletions) - len(remaining))
        self.report.observation(
            f"{len(remaining)} of {len(deletions)} deleted files still have a copy in {archive}"
        )
        for fid in remaining:
            self.explain_remaining_copy(fid, deletions[fid])

    def explain_remaining_copy(self, fid: str, deleted_at: float) -> None:
        """The copy may be in its grace period, or be left for good. The reformat destroys the evidence."""
        line = f"ctool policy explain {shlex.quote(fid)}"
        result = self.hosts.attempt(self.options.roles.policy[0], line)
        explanation = result.output.strip() if result.code == 0 else f"`{line}` has failed with {result}"
        self.report.observation(f"{fid} was deleted at {self.report.clock(deleted_at)}:\n{explanation}")

    def interrupt(self, *_: object) -> None:
        """The faults that have begun must end, or hosts would stay off."""
        print("Interrupted. Waiting for the faults to end; interrupt again to exit at once.", file=sys.stderr)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self.is_interrupted.set()


def main() -> int:
    options = parse_options()
    try:
        check_site(Hosts(options))
    except Violation as violation:
        print(f"cannot start the soak test: {violation}", file=sys.stderr)
        return WRONG_OPTIONS

    soak = Soak(options)
    signal.signal(signal.SIGINT, soak.interrupt)
    soak.report.action(f"the seed is {options.seed}")
    try:
        with soak.report.catching():
            soak.run()
    finally:
        verdict = soak.report.write()
        print(f"{verdict.name}; see {options.output}/report.md")
    return verdict.value


if __name__ == "__main__":
    sys.exit(main())
