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

# The messages of systemd about a unit, by their ids in sd-messages.h.
UNIT_EVENTS = {
    "39f53479d3a045ac8e11786248231fbf": "start",
    "9d1aaa27d60140bd96365438aad20286": "stop",
    "7b05ebc668384222baa8881179cfda54": "reload",
    "d9b373ed55a64feb8242e02dbe79a49c": "failure",
    "5eb03494b6584870a536b337290809b3": "automatic-restart",
}
SERVICES = ("coordinatool", "redis", "valkey", "etcd")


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
class Event:
    """A change of a service, or a power action."""

    host: str
    # A value of UNIT_EVENTS, or `power-ACTION`.
    kind: str
    # Without its suffix. Empty for a power action.
    unit: str

    def is_unplanned(self) -> bool:
        return self.kind in ("failure", "automatic-restart", "power-off")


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
        self.managers = list(layout.MANAGERS)
        # Or `valkey`.
        self.redis = "redis"
        self.setup_options = ""
        # The cookies of the archive requests that a restart of the MDT has interrupted.
        self.interrupted: set[int] = set()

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
        if "ctool setup" in command:
            with open(self.lab / "logs/setup.log", "a", encoding="utf-8") as log:
                log.write(f"{time.strftime('%T')} {host}# {command}\n{output}\n")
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

    def install_packages(self, host: str, *packages: str) -> None:
        self.run(
            host, "dpkg --install " + " ".join(f"{layout.LAB}/packages/{name}_*.deb" for name in packages)
        )

    def setup(self, arguments: str, code: int = 0) -> str:
        return self.run("mgmt1", f"ctool setup {arguments} {self.setup_options}", code=code)

    def power(self, action: str, *hosts: str) -> None:
        subprocess.run([self.lab / "switch", action, *hosts], check=True)

    def is_on(self, host: str) -> bool:
        return (self.lab / "power" / host).read_text().strip() == "on"

    def boot_id(self, host: str) -> str:
        return self.read(host, "/proc/sys/kernel/random/boot_id")

    def is_active(self, host: str, unit: str) -> bool:
        return self.run(host, f"systemctl show --value --property=ActiveState {unit}").strip() == "active"

    def admin_host(self) -> str:
        return next(filter(self.is_on, self.managers))

    def ctool(self, arguments: str) -> str:
        return self.run(self.admin_host(), f"ctool {arguments}")

    def query(self, arguments: str) -> Any:
        # The exit code of a status depends on its alerts.
        output = self.run(self.admin_host(), f"ctool {arguments} --json 2>/dev/null || true")
        require(output.strip(), f"`ctool {arguments}` printed nothing")
        return json.loads(output)

    def ha_status(self) -> Any:
        status = self.query("ha status")
        require("hosts" in status, f"no manager leads: {status}")
        # The response omits an empty list.
        return {"managers": [], **status}

    def hsm_status(self) -> Any:
        # During a takeover only a standby may respond, and its status lacks most fields.
        return {"alerts": [], "failover": {}, "movers": [], **self.query("hsm status --server hsm1,hsm2")}

    def server_state(self, name: str) -> str:
        return str(next(host["state"] for host in self.ha_status()["hosts"] if host["id"] == name))

    def ha_alerts(self) -> list[Any]:
        return list(self.ha_status()["alerts"])

    def doctor_failures(self, check: str) -> list[Any]:
        findings = self.query("doctor")["findings"]
        return [finding for finding in findings if (finding["check"], finding["status"]) == (check, "failed")]

    def connected_movers(self) -> list[str]:
        return sorted(mover["id"] for mover in self.hsm_status()["movers"] if mover["connected"])

    def sentinel(self, host: str, command: str) -> list[str]:
        files = "--cacert ca.crt --cert redis.crt --key redis.key"
        configuration = f"/etc/{self.redis}/{self.redis}.conf"
        password = f"REDISCLI_AUTH=$(grep ^requirepass {configuration} | grep -Eo '[0-9a-f]{{64}}')"
        client = (
            f"cd /etc/coordinatool-redis && {password} {self.redis}-cli -e --tls {files} -h {host} -p 26379"
        )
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

    def events(self, since: float) -> list[Event]:
        """Returns the events on all hosts after a time, from their journals and from the lab."""
        files = f"--file={self.lab}/logs/*/*/system*.journal*"
        matches = ["_PID=1", *(f"MESSAGE_ID={message}" for message in UNIT_EVENTS)]
        query = ["journalctl", files, f"--since=@{since:.6f}", "--output=json", *matches]
        entries = map(json.loads, subprocess.run(query, capture_output=True, check=True).stdout.splitlines())
        events = [
            Event(
                entry["_HOSTNAME"], UNIT_EVENTS[entry["MESSAGE_ID"]], entry["UNIT"].removesuffix(".service")
            )
            for entry in entries
            if entry["UNIT"].startswith(SERVICES)
        ]

        for line in (self.lab / "power-actions").read_text().splitlines():
            moment, host, action = line.split()
            if float(moment) >= since:
                events.append(Event(host, f"power-{action}", ""))
        return events

    def leaders(self) -> Leaders:
        ha = self.ha_status()
        failover = self.hsm_status().get("failover") or {}
        leaders = [manager["host"] for manager in ha["managers"] if manager["leads"]]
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
        managers = sorted(manager["host"] for manager in ha["managers"])
        require(managers == self.managers, f"managers: {managers}")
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

    def restart_mdt(self) -> None:
        """Call this while no daemon runs."""
        self.run("login1", f"lustre-sim -C {layout.MOUNT} mdt restart 0")
        for request in self.requests():
            if (request["action"].lower(), request["status"].lower()) == ("archive", "started"):
                self.interrupted.add(request["cookie"])

    def final_requests(self) -> list[Any]:
        """Leaves out an interrupted request once it was resubmitted. Lustre lets no copytool complete it."""
        requests = self.requests()
        archives = [request for request in requests if request["action"].lower() == "archive"]
        latest = {request["fid"]: request["cookie"] for request in archives}
        return [
            request
            for request in requests
            if request["cookie"] not in self.interrupted or request["cookie"] == latest[request["fid"]]
        ]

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
        wait("all requests have ended", lambda: all(request["end"] for request in self.final_requests()))
        failed = [request for request in self.final_requests() if request["status"].lower() != "succeed"]
        require(not failed, f"requests have failed: {failed}")
        require(not self.disk_events("VIOLATION"), "a target was mounted twice")
        violations = (self.lab / "violations").read_text()
        require(not violations, f"a server would have been harmed:\n{violations}")

    @contextmanager
    def undisturbed(self, *may_stop: str) -> Iterator[None]:
        """Like `under_load`. In addition, nothing may fail over, and only the given units may stop."""
        wait("all standbys are ready", self.has_all_standbys)
        before = self.leaders()
        start = time.time()
        with self.under_load():
            yield

        require(self.leaders() == before, f"a failover has occurred:\n{before}\n{self.leaders()}")
        unexpected = [
            event
            for event in self.events(start)
            if event.is_unplanned() or (event.kind == "stop" and event.unit not in may_stop)
        ]
        require(not unexpected, f"services were interrupted: {unexpected}")
