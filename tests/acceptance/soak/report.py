"""Collects what happens during the test, and writes the report."""

import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import model
from model import Area, Check, Excuse, Verdict, Violation, Work
from options import Options
from schedule import Kind


@dataclass(frozen=True)
class Event:
    time: float
    # What the test has done, or else what users or the checks have seen.
    is_action: bool
    text: str


class Report:
    """All threads share it."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self.start = time.monotonic()
        self.wall_start = time.time()
        self.lock = threading.Lock()
        self.events: list[Event] = []
        self.violations: list[Violation] = []
        self.excuses: list[Excuse] = []
        self.completed_checks: set[Check] = set()
        self.completed_faults: Counter[Kind] = Counter()
        self.skip_reasons: dict[Kind, str] = {}
        self.work: Counter[tuple[Area, Work]] = Counter()
        self.durations: dict[Area, list[float]] = {area: [] for area in Area}
        options.output.mkdir(parents=True)

    def now(self) -> float:
        return time.monotonic() - self.start

    def clock(self, moment: float) -> str:
        return time.strftime("%T", time.localtime(self.wall_start + moment))

    def log(self, text: str) -> None:
        with self.lock, open(self.options.output / "operations.log", "a", encoding="utf-8") as log:
            log.write(f"{self.clock(self.now())} {text}\n")

    def add_event(self, is_action: bool, text: str) -> None:
        event = Event(self.now(), is_action, text)
        self.log(text)
        with self.lock:
            self.events.append(event)
            print(f"{self.clock(event.time)} {'' if is_action else '    '}{text}", flush=True)

    def action(self, text: str) -> None:
        self.add_event(True, text)

    def observation(self, text: str) -> None:
        self.add_event(False, text)

    def count(self, area: Area, work: Work, number: int = 1) -> None:
        with self.lock:
            self.work[area, work] += number

    @contextmanager
    def catching(self, subject: str = "") -> Iterator[None]:
        """Ends the block at a violation, and records it. A bug in the test counts as a violation too."""
        try:
            yield
        except Violation as violation:
            self.fail(Violation(violation.check, f"{subject}: {violation}" if subject else str(violation)))
        except Exception:
            self.fail(Violation(Check.TEST, traceback.format_exc()))

    def fail(self, violation: Violation) -> None:
        self.violations.append(violation)
        self.observation(f"FAILED: {violation}")

    def result_of_check(self, check: Check) -> str:
        if any(violation.check == check for violation in self.violations):
            return "**FAILED**"
        return "passed" if check in self.completed_checks else "**not run** to its end"

    def result_of_fault(self, kind: Kind) -> str:
        if self.completed_faults[kind]:
            return str(self.completed_faults[kind])
        return f"**not run**: {self.skip_reasons.get(kind, 'it failed, or the test ended earlier')}"

    def not_run(self) -> list[str]:
        faults = [kind.value for kind in Kind if not self.completed_faults[kind]]
        return faults + [check.value for check in Check if check not in self.completed_checks]

    def describe_area(self, area: Area) -> list[str]:
        durations = self.durations[area]
        work = [
            f"{self.work[area, work]} {work.value}" for owner, work in model.REQUIRED_WORK if owner == area
        ]
        return [area.value, str(len(durations)), f"{max(durations, default=0):.0f} s", "; ".join(work)]

    def describe_event(self, event: Event) -> list[str]:
        return [self.clock(event.time), *([event.text, ""] if event.is_action else ["", event.text])]

    def write(self) -> Verdict:
        options = self.options
        verdict = model.verdict(self.violations, self.not_run())
        start = time.strftime("%F %T %Z", time.localtime(self.wall_start))
        sections = [
            f"# Soak test of {options.fsname}: {verdict.name}",
            f"Seed {options.seed}, rounds: {options.rounds}, {self.now() / 60:.0f} minutes from {start}.",
            *(f"- {violation}" for violation in self.violations),
            table(["Check", "Result"], [[check.value, self.result_of_check(check)] for check in Check]),
            table(["Fault", "Times"], [[kind.value, self.result_of_fault(kind)] for kind in Kind]),
            table(["Area", "Operations", "Longest wait", "Files"], list(map(self.describe_area, Area))),
            "## Timeline",
            table(["Time", "The test", "Users and checks"], list(map(self.describe_event, self.events))),
        ]
        (options.output / "report.md").write_text("\n\n".join(sections) + "\n")
        return verdict


def table(header: list[str], rows: list[list[str]]) -> str:
    def line(cells: list[str]) -> str:
        return "| " + " | ".join(cell.replace("|", "\\|").replace("\n", "<br>") for cell in cells) + " |"

    return "\n".join([line(header), "|---" * len(header) + "|", *map(line, rows)])
