"""Runs commands on the site's hosts, and the commands that the site has given."""

import os
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

from model import Check, Violation
from options import Options

COMMAND_TIMEOUT_SECONDS = 30
POLL_SECONDS = 2
# The exit code of ssh(1) for a host that it cannot reach. A command that times out gets it too.
UNREACHABLE = 255


@dataclass(frozen=True)
class Result:
    code: int
    output: str
    errors: str

    def __str__(self) -> str:
        return f"exit code {self.code}: {(self.output + self.errors).strip()}"


def execute(words: list[str], timeout: float) -> Result:
    pipe = subprocess.PIPE
    process = subprocess.Popen(
        words, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, errors="replace", start_new_session=True
    )
    try:
        output, errors = process.communicate(timeout=timeout)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        return Result(UNREACHABLE, "", f"no result after {timeout:.0f} s")
    return Result(process.returncode, output, errors)


class Hosts:
    def __init__(self, options: Options) -> None:
        self.options = options

    def attempt(self, host: str, line: str, timeout: float = COMMAND_TIMEOUT_SECONDS) -> Result:
        return execute([*self.options.on, host, line], timeout)

    def run(self, host: str, line: str, check: Check = Check.TEST) -> str:
        """Runs a command once, requires its success, and returns its output."""
        result = self.attempt(host, line, self.options.patience)
        if result.code != 0:
            raise Violation(check, f"`{line}` on {host} has failed with {result}")
        return result.output

    def run_on_any(self, hosts: list[str], line: str, check: Check = Check.TEST) -> str:
        """Repeats a command until it succeeds on one of the hosts, which another fault may have hit."""
        deadline = time.monotonic() + self.options.patience
        while True:
            for host in hosts:
                result = self.attempt(host, line)
                if result.code == 0:
                    return result.output
            if time.monotonic() > deadline:
                raise Violation(check, f"`{line}` on {','.join(hosts)} keeps failing with {result}")
            time.sleep(POLL_SECONDS)

    def attempt_site_command(self, name: str, host: str, timeout: float) -> Result:
        return execute(["sh", "-c", self.options.commands[name], name, host], timeout)

    def run_site_command(self, name: str, host: str = "", check: Check = Check.TEST) -> None:
        result = self.attempt_site_command(name, host, self.options.patience)
        if result.code != 0:
            raise Violation(check, f"the command of --{name} {host} has failed with {result}")

    def wait(self, check: Check, find_obstacle: Callable[[], str | None]) -> None:
        """Waits until `find_obstacle` returns None."""
        deadline = time.monotonic() + self.options.patience
        while (obstacle := find_obstacle()) is not None:
            if time.monotonic() > deadline:
                raise Violation(check, f"after {self.options.patience} s, {obstacle}")
            time.sleep(POLL_SECONDS)
