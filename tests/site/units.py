"""A small substitute for systemd, which runs the real unit files of a simulated host.

It ignores sandboxing, watchdogs and the order of units. Like systemd 239, it restarts a unit with SIGTERM.
"""

import grp
import os
import pwd
import re
import shlex
import shutil
import signal
import socket
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import rpc

UNIT_DIRECTORIES = [Path("/usr/lib/systemd/system"), Path("/lib/systemd/system")]
ENABLED = Path("/etc/systemd/system/multi-user.target.wants")
START_TIMEOUT_SECONDS = 90
STOP_TIMEOUT_SECONDS = 30

# Returns the environment and the further arguments that adapt a unit to the mocks.
Adaptation = Callable[[str], tuple[dict[str, str], list[str]]]


class Unit:
    def __init__(self, name: str, lab: Path, adapt: Adaptation) -> None:
        self.name = name
        self.lab = lab
        self.adapt = adapt
        self.prefix, _, self.instance = name.removesuffix(".service").partition("@")
        self.state = "inactive"
        self.is_wanted = False
        self.process: subprocess.Popen[bytes] | None = None
        self.exits = 0
        self.changed = threading.Condition()
        self.notify_path = Path("/run/notify") / name

    def file(self) -> Path | None:
        name = f"{self.prefix}@.service" if self.instance else self.name
        return next((path / name for path in UNIT_DIRECTORIES if (path / name).exists()), None)

    def settings(self, key: str) -> list[str]:
        """Returns the values of a key, with their specifiers replaced."""
        file = self.file()
        lines = file.read_text().splitlines() if file else []
        specifiers = {"i": self.instance, "f": self.path(), "p": self.prefix, "H": os.uname().nodename}
        values = [line.partition("=")[2] for line in lines if line.startswith(f"{key}=")]
        return [re.sub("%(.)", lambda match: specifiers[match[1]], value) for value in values]

    def setting(self, key: str, default: str) -> str:
        return [default, *self.settings(key)][-1]

    def path(self) -> str:
        return "/" + self.instance.replace("-", "/").replace("\\x2d", "-")

    def is_enabled(self) -> bool:
        return (ENABLED / self.name).is_symlink()

    def environment(self) -> dict[str, str]:
        assignments = self.settings("Environment")
        for name in self.settings("EnvironmentFile"):
            with suppress(FileNotFoundError):
                assignments += Path(name.removeprefix("-")).read_text().splitlines()

        environment = self.adapt(self.name)[0] | {"NOTIFY_SOCKET": str(self.notify_path)}
        for line in assignments:
            if "=" in line and not line.startswith("#"):
                name, _, value = line.partition("=")
                environment[name] = value.strip('"')
        return environment

    def spawn(self, line: str, environment: dict[str, str], more: list[str]) -> subprocess.Popen[bytes]:
        words = []
        for word in shlex.split(line):
            if re.fullmatch(r"\$\w+", word):
                words += environment.get(word[1:], "").split()
            else:
                words.append(re.sub(r"\$\{(\w+)\}", lambda match: environment.get(match[1], ""), word))

        user = pwd.getpwnam(self.setting("User", "root"))
        gid = grp.getgrnam(self.setting("Group", grp.getgrgid(user.pw_gid).gr_name)).gr_gid
        for kind, parent in (("Runtime", "/run"), ("State", "/var/lib")):
            for name in self.settings(f"{kind}Directory"):
                directory = Path(parent, name)
                directory.mkdir(
                    int(self.setting(f"{kind}DirectoryMode", "755"), 8), parents=True, exist_ok=True
                )
                shutil.chown(directory, user.pw_uid, gid)
                environment[f"{kind.upper()}_DIRECTORY"] = str(directory)

        with open(self.log(), "ab") as log:
            return subprocess.Popen(
                words + more,
                env=environment,
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                user=user.pw_uid,
                group=gid,
                extra_groups=[],
                start_new_session=True,
            )

    def log(self) -> Path:
        return self.lab / "logs" / os.uname().nodename / f"{self.name}.log"

    def record(self, event: str) -> None:
        rpc.record_event(self.lab, os.uname().nodename, event, self.name)

    def start(self, blocks: bool) -> bool:
        if self.settings("Requires") and not os.path.ismount(self.path()):
            return False
        with self.changed:
            exits = self.exits
            if self.state in ("inactive", "failed"):
                self.is_wanted = True
                self.state = "activating"
                threading.Thread(target=self.supervise, daemon=True).start()
            if blocks:
                self.changed.wait_for(
                    lambda: self.state == "active" or self.exits > exits, START_TIMEOUT_SECONDS
                )
            return self.state == "active" or not blocks

    def supervise(self) -> None:
        """Runs the unit until it is stopped, or exits in a way that `Restart` does not cover."""
        self.listen_for_readiness()
        while True:
            with self.changed:
                if not self.is_wanted:
                    return self.set_state("inactive")
                self.record("start")
                process = self.spawn(
                    self.setting("ExecStart", ""), self.environment(), self.adapt(self.name)[1]
                )
                self.process = process
                if self.setting("Type", "simple") != "notify":
                    self.set_state("active")

            code = process.wait()
            if self.setting("KillMode", "") != "process":
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

            with self.changed:
                self.process = None
                self.exits += 1
                self.record("exit" if self.is_wanted else "stop")
                if not self.is_wanted or not self.restarts_after(code):
                    return self.set_state("failed" if self.is_wanted and code else "inactive")
                self.set_state("activating")
                delay = float(self.setting("RestartSec", "0.1").removesuffix("s"))
                self.changed.wait_for(lambda: not self.is_wanted, delay)

    def restarts_after(self, code: int) -> bool:
        restarts = {"always": True, "on-failure": code != 0, "on-abnormal": code < 0}
        is_prevented = str(code) in self.settings("RestartPreventExitStatus")
        return restarts.get(self.setting("Restart", "no"), False) and not is_prevented

    def set_state(self, state: str) -> None:
        self.state = state
        self.changed.notify_all()

    def listen_for_readiness(self) -> None:
        if self.notify_path.exists():
            return
        self.notify_path.parent.mkdir(exist_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        listener.bind(str(self.notify_path))
        self.notify_path.chmod(0o777)

        def receive() -> None:
            while True:
                lines = listener.recv(4096).splitlines()
                with self.changed:
                    if b"READY=1" in lines and self.process:
                        self.set_state("active")

        threading.Thread(target=receive, daemon=True).start()

    def stop(self) -> None:
        with self.changed:
            self.is_wanted = False
            self.changed.notify_all()
            for number in (signal.SIGTERM, signal.SIGKILL):
                if self.process:
                    self.process.send_signal(number)
                self.changed.wait_for(lambda: self.state in ("inactive", "failed"), STOP_TIMEOUT_SECONDS)

    def reload(self) -> bool:
        process = self.process
        lines = self.settings("ExecReload")
        if not process or not lines:
            return False
        self.record("reload")
        environment = self.environment() | {"MAINPID": str(process.pid)}
        return all(self.spawn(line, environment, []).wait() == 0 for line in lines)


class Manager:
    def __init__(self, lab: Path, adapt: Adaptation) -> None:
        self.lab = lab
        self.adapt = adapt
        self.units: dict[str, Unit] = {}

    def unit(self, name: str) -> Unit:
        name = name.removesuffix(".service") + ".service"
        return self.units.setdefault(name, Unit(name, self.lab, self.adapt))

    def boot(self) -> None:
        for link in ENABLED.iterdir():
            self.unit(link.name).start(blocks=False)

    def systemctl(self, arguments: list[str]) -> tuple[int, str]:
        """Returns the exit code and the output."""
        options = [word for word in arguments if word.startswith("-")]
        verb, *names = [word for word in arguments if not word.startswith("-")] or ["status"]
        units = [self.unit(name) for name in names]
        match verb:
            case "daemon-reload":
                return 0, ""
            case "is-system-running":
                return 0, "running\n"
            case "show":
                return 0, "\n".join(properties(unit) for unit in units)
            case "is-active" | "status":
                units = units or [self.unit(link.name) for link in sorted(ENABLED.iterdir())]
                lines = [
                    unit.state if verb == "is-active" else f"{unit.name}: {unit.state}" for unit in units
                ]
                return (0 if all(unit.state == "active" for unit in units) else 3), "\n".join(lines) + "\n"
            case "is-enabled":
                lines = ["enabled\n" if unit.is_enabled() else "disabled\n" for unit in units]
                return (0 if all(unit.is_enabled() for unit in units) else 1), "".join(lines)
            case "start" | "stop" | "restart" | "reload" | "enable" | "disable":
                for unit in units:
                    if not unit.file():
                        return 5, f"Unit {unit.name} not found.\n"
                    if not control(unit, verb, options):
                        return 1, f"Job for {unit.name} failed.\n"
                return 0, ""
        return 1, f"the mock systemctl does not have the command {verb}\n"


def properties(unit: Unit) -> str:
    load_state = "loaded" if unit.file() else "not-found"
    file_state = "enabled" if unit.is_enabled() else "disabled"
    return f"LoadState={load_state}\nActiveState={unit.state}\nUnitFileState={file_state}\n"


def control(unit: Unit, verb: str, options: list[str]) -> bool:
    if verb == "reload":
        return unit.reload()
    if verb in ("enable", "disable"):
        (ENABLED / unit.name).unlink(missing_ok=True)
        if verb == "enable":
            (ENABLED / unit.name).symlink_to(str(unit.file()))
        if "--now" not in options:
            return True

    if verb in ("stop", "restart", "disable"):
        unit.stop()
    return verb in ("stop", "disable") or unit.start(blocks="--no-block" not in options)
