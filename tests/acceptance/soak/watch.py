"""Looks at the site from outside: its health, the servers' mounts, and the users' waits."""

import threading
import time
from collections.abc import Callable

import model
from hosts import POLL_SECONDS, Hosts
from model import Check, Excuse, Mounts, MountSample, Violation
from report import Report
from workload import User

# An alert can take a moment to appear.
HEALTHY_SAMPLES = 5


def wait_until_healthy(hosts: Hosts, report: Report) -> None:
    manager = hosts.options.roles.managers[0]
    codes: list[int] = []

    def find_obstacle() -> str | None:
        result = hosts.attempt(manager, "ctool status --nagios")
        codes.append(result.code)
        if codes[-HEALTHY_SAMPLES:] == [0] * HEALTHY_SAMPLES:
            return None
        return f"`ctool status --nagios` has not stayed OK; it ends with {result}"

    started = report.now()
    try:
        hosts.wait(Check.HEALTH, find_obstacle)
    except Violation:
        # The recovery at the end destroys this evidence.
        commands = ["ctool status", "ctool request failed"]
        outputs = [f"# {command}\n{hosts.attempt(manager, command).output}" for command in commands]
        (hosts.options.output / f"unhealthy-{report.now():.0f}.txt").write_text("\n".join(outputs))
        raise
    report.observation(f"the site is healthy after {report.now() - started:.0f} s")


def wait_for_users(report: Report, users: list[User], is_done: Callable[[], bool]) -> None:
    """Waits until `is_done`, while no fault is active. Raises a violation if an operation takes too long."""
    calm_since = report.now()
    while not is_done():
        for session in (session for user in users for session in user.sessions()):
            if pending := session.pending:
                operation = f"`{pending.text}` of {session.name}"
                model.check_wait(
                    operation, pending.started, calm_since, report.now(), report.options.patience
                )
        time.sleep(0.2)


def on_all_users(report: Report, users: list[User], action: Callable[[User], None]) -> None:
    def run(user: User) -> None:
        user.take_turn(lambda: action(user))

    threads = [threading.Thread(target=run, args=(user,), daemon=True) for user in users]
    for thread in threads:
        thread.start()
    wait_for_users(report, users, lambda: not any(thread.is_alive() for thread in threads))


class MountWatch:
    """Asks each server in its own thread, so that a hung server hides no other one."""

    def __init__(self, hosts: Hosts, report: Report) -> None:
        self.hosts = hosts
        self.report = report
        self.mounts = Mounts()
        self.lock = threading.Lock()
        self.locations: dict[str, str] = {}

    def start(self, must_stop: threading.Event) -> None:
        servers = self.hosts.options.roles.servers
        for number, server in enumerate(servers):
            delay = POLL_SECONDS * number / len(servers)
            threading.Thread(target=self.watch, args=(server, delay, must_stop), daemon=True).start()

    def watch(self, server: str, delay: float, must_stop: threading.Event) -> None:
        time.sleep(delay)
        with self.report.catching():
            while not must_stop.wait(POLL_SECONDS):
                started = self.report.now()
                result = self.hosts.attempt(server, "lctl dl")
                self.add(MountSample(server, targets_in(result.output), started, self.report.now()))

    def add(self, sample: MountSample) -> None:
        with self.lock:
            self.mounts.check(sample)
            for target in sample.targets:
                if self.locations.setdefault(target, sample.host) != sample.host:
                    self.report.observation(f"{target} is now on {sample.host}")
                    self.locations[target] = sample.host
                    # With multi-mount protection, a failover can end long after its fault.
                    if "-MDT" in target:
                        self.report.excuses.append(Excuse(sample.started, sample.ended, hits_server=True))

    def finish(self) -> None:
        if not self.locations:
            raise Violation(Check.TEST, "`lctl dl` has shown no target on any server")
        if "check-disks" in self.hosts.options.commands:
            self.hosts.run_site_command("check-disks", check=Check.MOUNTS)


def targets_in(devices: str) -> frozenset[str]:
    """A line of `lctl dl` has a number, a state, a type and a name."""
    rows = [line.split() for line in devices.splitlines()]
    return frozenset(
        row[3] for row in rows if len(row) > 3 and row[1] == "UP" and row[2] in ("mdt", "obdfilter")
    )
