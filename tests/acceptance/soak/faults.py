"""Causes the faults of a schedule, and ends them. It repairs nothing: the site must do that itself."""

import json
import shlex
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from hosts import COMMAND_TIMEOUT_SECONDS, UNREACHABLE, Hosts
from model import Area, Check, Excuse, Violation
from report import Report
from schedule import Fault, Kind
from workload import ArchiveUser

NEEDED_COMMANDS = {
    Kind.CRASH: "crash",
    Kind.REDIS: "crash",
    Kind.POWER_CUT: "crash",
    Kind.FREEZE: "freeze",
    Kind.HUNG_ARCHIVE: "hang-archive",
    Kind.UPGRADE: "upgrade",
}
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
POWER_ON_GAP_SECONDS = 2
# A file system can refuse a write while it still reports a little space.
MAX_FREE_BYTES_WHEN_FULL = 64 << 20

# The files are those that `ctool setup` writes.
REDIS_ROLE = """\
cd /etc/coordinatool-redis &&
REDISCLI_AUTH=$(grep -hs ^requirepass /etc/redis.conf /etc/redis/redis.conf /etc/valkey/valkey.conf |
    grep -Eo '[0-9a-f]{64}' | head -n 1) \
$(command -v redis-cli || command -v valkey-cli) --tls --cacert ca.crt --cert redis.crt --key redis.key \
    -h "$(uname -n)" ROLE"""


class NotRun(Exception):
    pass


class Faults:
    def __init__(self, hosts: Hosts, report: Report, users: list[ArchiveUser]) -> None:
        self.hosts = hosts
        self.report = report
        self.options = report.options
        self.roles = report.options.roles
        self.users = users
        self.started: list[tuple[Fault, threading.Thread]] = []

    def run_round(self, faults: list[Fault], must_stop: threading.Event) -> None:
        """Returns when all faults have ended, except for a backup, which waits for restores like any user."""
        for fault in faults:
            for other, thread in self.started:
                if other.kind != Kind.COPY_BACK and set(other.subjects) & set(fault.subjects):
                    thread.join()
            if must_stop.wait(fault.gap):
                break
            thread = threading.Thread(target=self.cause, args=(fault,), daemon=True)
            self.started.append((fault, thread))
            thread.start()

        for fault, thread in self.started:
            if fault.kind != Kind.COPY_BACK:
                thread.join()

    def have_ended(self) -> bool:
        return not any(thread.is_alive() for _, thread in self.started)

    def cause(self, fault: Fault) -> None:
        methods = {
            Kind.CRASH: self.crash,
            Kind.REBOOT: self.reboot,
            Kind.FREEZE: self.freeze,
            Kind.NETWORK: self.cut_network,
            Kind.HUNG_ARCHIVE: self.hang_archive,
            Kind.FULL_ARCHIVE: self.fill_archive,
            Kind.REDIS: self.crash_redis_master,
            Kind.POWER_CUT: self.cut_power,
            Kind.UPGRADE: self.upgrade,
            Kind.COPY_BACK: self.copy_back,
        }
        with self.report.catching(str(fault)):
            try:
                command = NEEDED_COMMANDS.get(fault.kind)
                if command and command not in self.options.commands:
                    raise NotRun(f"it needs --{command}")
                self.report.action(f"{fault} begins")
                methods[fault.kind](fault)
            except NotRun as reason:
                self.report.skip_reasons[fault.kind] = str(reason)
                self.report.action(f"{fault} is not run: {reason}")
                return

            with self.report.lock:
                self.report.completed_faults[fault.kind] += 1
            self.report.action(f"{fault} has ended")

    @contextmanager
    def excusing(self, hosts: tuple[str, ...] = (), area: Area | None = None) -> Iterator[None]:
        """Lustre evicts a client that was away. With lhsmtool_posix, a restore fails without its archive."""
        hits_server = any(host in self.roles.servers for host in hosts)
        excuse = Excuse(self.report.now(), hosts=hosts, area=area, hits_server=hits_server)
        self.report.excuses.append(excuse)
        try:
            yield
        finally:
            excuse.ended = self.report.now()

    def boot_id(self, host: str) -> str:
        return self.hosts.run_on_any([host], BOOT_ID, Check.HEALTH)

    def wait_for_new_boot(self, host: str, old_id: str) -> None:
        """This also shows that the fault has happened."""

        def find_obstacle() -> str | None:
            result = self.hosts.attempt(host, BOOT_ID)
            if result.code != 0:
                return f"{host} has not returned: {result}"
            return f"{host} has not gone down" if result.output == old_id else None

        self.hosts.wait(Check.HEALTH, find_obstacle)

    def crash_hosts(self, hosts: tuple[str, ...], duration: int) -> None:
        """Powers the hosts on again in their order."""

        def crash(host: str) -> None:
            self.hosts.attempt_site_command("crash", host, COMMAND_TIMEOUT_SECONDS)

        def power_on(host: str) -> None:
            time.sleep(hosts.index(host) * POWER_ON_GAP_SECONDS)
            self.hosts.run_site_command("power-on", host)

        with self.excusing(hosts), ThreadPoolExecutor(len(hosts)) as pool:
            boot_ids = list(pool.map(self.boot_id, hosts))
            list(pool.map(crash, hosts))
            time.sleep(duration)
            list(pool.map(power_on, hosts))
            list(pool.map(self.wait_for_new_boot, hosts, boot_ids))

    def crash(self, fault: Fault) -> None:
        self.crash_hosts(fault.subjects, fault.duration)

    def cut_power(self, fault: Fault) -> None:
        self.crash_hosts(fault.subjects, fault.duration)

    def crash_redis_master(self, fault: Fault) -> None:
        script = f'[ "$({REDIS_ROLE} | head -n 1)" = master ]'
        masters: list[str] = []

        def find_obstacle() -> str | None:
            masters[:] = [host for host in fault.subjects if self.hosts.attempt(host, script).code == 0]
            return None if len(masters) == 1 else f"the masters of redis are {masters}"

        self.hosts.wait(Check.HEALTH, find_obstacle)
        self.report.action(f"the redis master {masters[0]} crashes")
        self.crash_hosts((masters[0],), fault.duration)

    def reboot(self, fault: Fault) -> None:
        (host,) = fault.subjects
        with self.excusing(fault.subjects):
            boot_id = self.boot_id(host)
            # The delay lets the reply arrive first.
            self.hosts.run_on_any([host], "systemd-run --quiet sh -c 'sleep 1; systemctl reboot'")
            self.wait_for_new_boot(host, boot_id)

    def freeze(self, fault: Fault) -> None:
        (host,) = fault.subjects
        with self.excusing(fault.subjects):
            self.boot_id(host)
            self.hosts.run_site_command("freeze", host)
            time.sleep(fault.duration)
            self.hosts.run_site_command("thaw", host)

    def cut_network(self, fault: Fault) -> None:
        """The host can send nothing over IPv4. It ends the fault itself, because no command reaches it."""
        (host,) = fault.subjects
        rule = "priority 1 unreachable"
        with self.excusing(fault.subjects):
            self.hosts.run_on_any(
                [host], f"systemd-run --quiet sh -c 'sleep {fault.duration}; ip rule del {rule}'"
            )
            end = time.monotonic() + fault.duration
            result = self.hosts.attempt(host, f"ip rule add {rule}", fault.duration)
            if result.code not in (0, UNREACHABLE):
                raise Violation(Check.TEST, f"`ip rule add` has failed with {result}")
            time.sleep(max(end - time.monotonic(), 0))

            # On a slow host, the timer can have expired before the rule was added.
            self.hosts.run_on_any([host], f"ip rule del {rule} 2>/dev/null; true", Check.HEALTH)

    def hang_archive(self, fault: Fault) -> None:
        with self.excusing(area=Area.POSIX):
            self.hosts.run_site_command("hang-archive")
            time.sleep(fault.duration)
            self.hosts.run_site_command("resume-archive")

    def run_in_archive(self, line: str) -> str:
        """A host that has just booted may not have mounted the archive yet."""
        return self.hosts.run_on_any(
            self.roles.movers, f"cd {shlex.quote(self.options.archive_of(Area.NATIVE))}/.. && {line}"
        )

    def free_archive_bytes(self) -> int:
        return int(self.run_in_archive("df --block-size=1 --output=avail .").split()[-1])

    def fill_archive(self, fault: Fault) -> None:
        """Random bytes defeat compression. Their end is the expected error ENOSPC."""
        limit = self.options.max_fill_bytes
        if self.free_archive_bytes() > limit:
            raise NotRun("the archive has more free space than --max-fill")

        try:
            self.run_in_archive(
                f"! timeout 25 head -c {limit} /dev/urandom >> soak-filler && "
                f"[ $(df --block-size=1 --output=avail . | tail -n 1) -le {MAX_FREE_BYTES_WHEN_FULL} ]"
            )
            time.sleep(fault.duration)
        finally:
            self.run_in_archive("rm -f soak-filler")

    def find_unfinished_failover(self) -> str | None:
        status = self.hosts.run_on_any(self.roles.managers, "ctool ha status --json", Check.HEALTH)
        groups = [group["id"] for group in json.loads(status)["groups"] if group["phase"] != "running"]
        return f"the upgrade waits, because these groups do not run: {groups}" if groups else None

    def upgrade(self, _: Fault) -> None:
        """Follows docs/site/upgrade.md, but drains no mover, and does not leave the leaders for last."""
        steps = [
            (self.roles.servers, "coordinatool-agent coordinatool-observer"),
            (self.roles.managers, "coordinatool-ha"),
            (self.roles.hsm, "'coordinatool@*'"),
            (self.roles.movers, "'coordinatool-native-mover@*' 'coordinatool-mover@*'"),
            (self.roles.policy, "coordinatool-policy"),
            (self.roles.web, "coordinatool-web"),
        ]
        upgraded = set()
        for hosts, units in steps:
            for host in hosts:
                # The manual says to wait for the end of a failover, which can begin at any step. For example, a
                # short freeze suspends a ZFS pool, whose server is fenced minutes later.
                self.hosts.wait(Check.HEALTH, self.find_unfinished_failover)

                if host not in upgraded:
                    self.boot_id(host)
                    self.hosts.run_site_command("upgrade", host)
                    upgraded.add(host)

                # The manual upgrades running services. After a power cut, the engine cannot start before the
                # end of Lustre's recovery. The units of daemons and movers are bound to the mount instead.
                if units == "coordinatool-policy":
                    self.hosts.run_on_any([host], f"systemctl is-active {units}", Check.HEALTH)
                self.hosts.run(host, f"systemctl try-restart {units}", Check.HEALTH)

    def copy_back(self, fault: Fault) -> None:
        """A user pauses during each rsync, and in between changes files that the rules archive again."""
        users = [user for user in self.users if user.area.value == fault.subjects[0]]
        for user in users:
            user.take_turn(user.back_up)
        time.sleep(fault.duration)

        for number, user in enumerate(users):
            self.report.action(f"root copies the backup of {user.name} back")
            user.take_turn(partial(user.copy_back, is_in_place=number % 2 == 1))
        if any(user.has_failed for user in users):
            raise NotRun("a user has stopped after a violation")
