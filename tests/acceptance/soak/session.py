"""A connection to user_program.py on a Lustre client, which outlasts the crashes of that client."""

import contextlib
import json
import shlex
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import model
from hosts import POLL_SECONDS
from model import Area, FailedOperation
from report import Report

PROGRAM = Path(__file__).with_name("user_program.py").read_text()
NOTICEABLE_WAIT_SECONDS = 10

Reply = dict[str, Any]


@dataclass(frozen=True)
class Pending:
    text: str
    started: float


class Session:
    def __init__(self, report: Report, name: str, host: str, area: Area, directory: str, uid: int) -> None:
        self.report = report
        self.name = name
        self.host = host
        self.area = area
        options = report.options
        settings = {
            "mount": options.mount,
            "directory": directory,
            "uid": uid,
            "lock": f"/run/coordinatool-soak-{name}.lock",
            "restore": options.restore,
        }
        self.command = [*options.on, host, shlex.join(["python3", "-c", PROGRAM, json.dumps(settings)])]
        self.process: subprocess.Popen[str] | None = None
        self.pending: Pending | None = None
        self.on_close: Callable[[], None] = lambda: None

    def perform(self, operation: str, **arguments: Any) -> Reply:
        """Returns when the operation has succeeded, which can take forever; see `pending`.

        Like a job, it starts again if its host has crashed, or after an error that a fault excuses.
        Any other error is a violation.
        """
        text = " ".join([operation, *map(str, arguments.values())])
        self.pending = pending = Pending(text, self.report.now())
        try:
            is_repeat = False
            while (
                reply := self.attempt(text, operation=operation, is_repeat=is_repeat, **arguments)
            ) is None:
                is_repeat = True
                time.sleep(POLL_SECONDS)
        finally:
            self.pending = None

        duration = self.report.now() - pending.started
        self.report.durations[self.area].append(duration)
        self.report.log(f"{self.name}: {text}{' (released)' if reply.get('was_released') else ''}")
        if duration >= NOTICEABLE_WAIT_SECONDS:
            self.report.observation(f"{self.name} has waited {duration:.0f} s for `{text}`")
        return reply

    def attempt(self, text: str, **request: Any) -> Reply | None:
        while self.process is None:
            self.connect()
        assert self.process.stdin

        started = self.report.now()
        with contextlib.suppress(BrokenPipeError):
            print(json.dumps(request), file=self.process.stdin, flush=True)
        reply = self.receive()
        if reply is None:
            self.report.observation(f"{self.name} has lost its login on {self.host}")
            return None
        if "error" not in reply:
            return reply

        text = f"`{text}` has failed: {reply['error']}"
        creates_file = request["operation"] == "create"
        ended = self.report.now()
        failure = FailedOperation(text, reply["errno"], self.host, self.area, started, ended, creates_file)
        model.check_error(failure, list(self.report.excuses))
        self.report.observation(f"{self.name}: {text} (allowed during this fault)")
        return None

    def connect(self) -> None:
        """Leaves `process` empty if the host is down or has not mounted Lustre yet."""
        pipe = subprocess.PIPE
        with open(self.report.options.output / "logins.log", "ab") as log:
            self.process = subprocess.Popen(self.command, stdin=pipe, stdout=pipe, stderr=log, text=True)
        if self.receive() is None:
            time.sleep(POLL_SECONDS)

    def receive(self) -> Reply | None:
        assert self.process and self.process.stdout
        line = self.process.stdout.readline()
        if not line.endswith("\n"):
            self.close()
            return None
        return dict(json.loads(line))

    def close(self) -> None:
        if self.process:
            with contextlib.suppress(BrokenPipeError):
                self.process.communicate()
            self.process = None
            self.on_close()
