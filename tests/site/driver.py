"""Drives the simulated site of lab.py: runs commands on its hosts, observes it, and keeps it busy."""

import json
import os
import shlex
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import layout

T = TypeVar("T")

SITE_FILE = "/etc/coordinatool/site.yaml"
# It only delays a failing test.
PATIENCE_SECONDS = int(os.environ.get("COORDINATOOL_TEST_PATIENCE", 180))
COMMAND_TIMEOUT_SECONDS = 600
POLL_SECONDS = 1.0


class Failure(Exception):
    pass


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def wait(what: str, probe: Callable[[], T]) -> T:
    """Returns the first true result of `probe`. A failed command counts as a false one."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    cause = ""
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except Failure as failure:
            cause = f": {failure}"
        time.sleep(POLL_SECONDS)
    raise Failure(f"timed out waiting until {what}{cause}")


@dataclass(frozen=True)
class Leaders:
    """Everything that a failover or a takeover would change."""

    targets: dict[str, str]
    mounts: int
    manager: str
    manager_epoch: int
    daemon: str
    daemon_epoch: int
    redis: str


class Site:
    def __init__(self, lab: Path) -> None:
        self.lab = lab
        self.off: set[str] = set()
        self.managers = list(layout.MANAGERS)

    def run(self, host: str, command: str, text: str = "", code: int = 0) -> str:
        """Runs a command with `text` as its input, requires the exit code, and returns all its output."""
        result = subprocess.run(
            [self.lab / "on", host, command],
            input=text,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_SECONDS,
            check=False,
        )
        output = result.stdout + result.stderr
        require(
            result.returncode == code, f"`{command}` on {host} exited with {result.returncode}:\n{output}"
        )
        return output

    def type(self, host: str, command: str, keys: str) -> str:
        """Runs a command on a terminal, and types `keys` for its prompts."""
        return self.run(host, f"script -qec {shlex.quote(command)} /dev/null", keys)

    def read(self, host: str, path: str) -> str:
        return self.run(host, f"cat {path}")

    def write(self, host: str, path: str, text: str) -> None:
        self.run(host, f"cat > {path}", text)

    def edit(self, host: str, path: str, old: str, new: str) -> None:
        text = self.read(host, path)
        require(old in text, f"{path} on {host} does not contain {old!r}")
        self.write(host, path, text.replace(old, new))

    def setup(self, arguments: str, code: int = 0) -> str:
        return self.run("mgmt1", f"ctool setup {arguments}", code=code)

    def power(self, action: str, host: str) -> None:
        subprocess.run([self.lab / "power", action, host], check=True)
        if action == "off":
            self.off.add(host)
        else:
            self.off.discard(host)

    def admin_host(self) -> str:
        return next(host for host in self.managers if host not in self.off)

    def ctool(self, arguments: str) -> str:
        return self.run(self.admin_host(), f"ctool {arguments}")

    def query(self, arguments: str) -> Any:
        # The exit code of a status depends on its alerts.
        output = self.run(self.admin_host(), f"ctool {arguments} --json 2>/dev/null || true")
        require(output.strip(), f"`ctool {arguments}` printed nothing")
        return json.loads(output)

    def ha_status(self) -> Any:
        return self.query("ha status")

    def hsm_status(self) -> Any:
        return self.query("hsm status --server hsm1,hsm2")

    def sentinel(self, host: str, command: str) -> list[str]:
        files = "--cacert ca.crt --cert redis.crt --key redis.key"
        password = "REDISCLI_AUTH=$(grep ^masterauth /etc/redis/redis.conf | grep -Eo '[0-9a-f]{64}')"
        client = f"cd /etc/coordinatool-redis && {password} redis-cli -e --tls {files} -h {host} -p 26379"
        return self.run(host, f"{client} SENTINEL {command} coordinatool").splitlines()

    def mounted(self) -> dict[str, str]:
        """Returns the server of each target, according to the mock servers."""
        servers = {}
        for table in self.lab.glob("site/hosts/*/proc/self/mountinfo"):
            for rest in table.read_text().split(f"svname={layout.FSNAME}-")[1:]:
                servers[rest.partition(",")[0]] = table.parents[2].name
        return servers

    def disk_events(self, kind: str) -> list[str]:
        return [
            line for line in (self.lab / "site/ledger").read_text().splitlines() if line.split()[1] == kind
        ]

    def events(self) -> list[tuple[str, ...]]:
        return [tuple(line.split()) for line in (self.lab / "events").read_text().splitlines()]

    def leaders(self) -> Leaders:
        ha = self.ha_status()
        failover = self.hsm_status().get("failover") or {}
        leaders = [manager["host"] for manager in ha.get("managers", []) if manager["leads"]]
        require(leaders and failover.get("serving"), "no manager leads, or no daemon is active")
        return Leaders(
            targets=self.mounted(),
            mounts=len(self.disk_events("mounted")),
            manager=leaders[0],
            manager_epoch=ha["epoch"],
            daemon=failover["active"],
            daemon_epoch=failover["epoch"],
            redis=self.sentinel(self.admin_host(), "GET-MASTER-ADDR-BY-NAME")[0],
        )

    def has_all_standbys(self) -> bool:
        """Returns whether the site could lose any host now."""
        ha = self.ha_status()
        hsm = self.hsm_status()
        daemons = (hsm.get("failover") or {}).get("daemons", [])
        require(all(host["state"] == "connected" for host in ha["hosts"]), f"servers: {ha['hosts']}")
        require(all(group["phase"] == "running" for group in ha["groups"]), f"targets: {ha['groups']}")
        require(sorted(manager["host"] for manager in ha["managers"]) == self.managers, f"{ha['managers']}")
        require([daemon["healthy"] for daemon in daemons] == [True, True], f"daemons: {daemons}")
        for host in self.managers:
            replicas = self.sentinel(host, "REPLICAS")
            links = [
                replicas[index + 1] for index, word in enumerate(replicas) if word == "master-link-status"
            ]
            require(links.count("ok") == 2, f"replicas according to {host}: {links}")
        return True

    def requests(self) -> list[Any]:
        """Returns the embedded MDT's own record of all requests."""
        return list(json.loads(self.run("login1", f"lustre-sim -C {layout.MOUNT} ledger --json"))["entries"])

    def round_trip(self) -> None:
        """Archives, releases and restores a new file, and compares its content."""
        name = f"{layout.MOUNT}/file-{os.urandom(6).hex()}"
        steps = [
            f"echo {name} > {name}",
            f"lustre-sim archive {name}",
            f"lustre-sim wait --timeout {PATIENCE_SECONDS} state --set archived {name}",
            f"lustre-sim release {name}",
            f"lustre-sim read {name}",
        ]
        content = self.run("login1", " && ".join(steps))
        require(content.strip() == name, f"{name} was restored as {content!r}")

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Repeats round trips during the block. Afterwards, every request must have succeeded."""
        is_done = threading.Event()
        failures: list[Exception] = []

        def work() -> None:
            try:
                while not is_done.is_set():
                    self.round_trip()
            except (Failure, subprocess.TimeoutExpired) as failure:
                failures.append(failure)

        user = threading.Thread(target=work, daemon=True)
        user.start()
        try:
            yield
        finally:
            is_done.set()
        user.join()

        require(not failures, f"a user's request has failed: {failures}")
        wait("all requests have ended", lambda: all(request["end"] for request in self.requests()))
        failed = [request for request in self.requests() if request["status"].lower() != "succeed"]
        require(not failed, f"requests have failed: {failed}")
        require(not self.disk_events("VIOLATION"), "a target was mounted twice")

    @contextmanager
    def undisturbed(self, *may_stop: str) -> Iterator[None]:
        """Like `under_load`. In addition, nothing may fail over, and only the given units may stop."""
        wait("all standbys are ready", self.has_all_standbys)
        before = self.leaders()
        first_event = len(self.events())
        with self.under_load():
            yield

        require(self.leaders() == before, f"a failover has occurred:\n{before}\n{self.leaders()}")
        ends = [event for event in self.events()[first_event:] if event[1] in ("stop", "exit", "power-off")]
        unexpected = [
            event for event in ends if event[1] != "stop" or event[2].removesuffix(".service") not in may_stop
        ]
        require(not unexpected, f"services were interrupted: {unexpected}")
