"""Decides whether what users and disks have seen is right. It performs no I/O and reads no clock.

A file is a list of blocks. Each write has a unique number, its tag, from which the bytes of its blocks
are derived. Times are seconds since the start of the test.
"""

import copy
import errno
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum

# What a reader reports for a block that no write has produced at that offset.
ZEROS = 0
GARBAGE = -1
# Lustre reports an eviction with the next call after the client has reconnected.
ERROR_GRACE_SECONDS = 120
# The OSTs are mounted after the MDT, and multi-mount protection delays each mount.
OST_START_SECONDS = 300
# The engine removes a name at most a minute after it has checked the file (docs/internals/policy-safety.md).
PURGE_RACE_SECONDS = 60
# A target cannot move to another server and back between two samples that are this close.
MAX_SAMPLE_GAP_SECONDS = 10


class Check(Enum):
    CONTENT = "Every read returns the last written bytes"
    NAMES = "No file is lost, and no deleted file returns"
    ERRORS = "No operation fails"
    PURGE = "No file in use is purged"
    MOUNTS = "No target is mounted twice"
    WAITING = "No user waits for good"
    HEALTH = "The site becomes healthy without a hand"
    WORK = "The rules archive, release, remove and purge"
    RECOVERY = "Every file is recovered from the archive"
    TEST = "The test's own commands work"


class Violation(Exception):
    def __init__(self, check: Check, text: str) -> None:
        super().__init__(text)
        self.check = check


class Area(Enum):
    """A directory with its own rules in site-settings.yaml."""

    NATIVE = "native"
    POSIX = "posix"
    SCRATCH = "scratch"


ARCHIVED_AREAS = (Area.NATIVE, Area.POSIX)


@dataclass
class Files:
    """One user's record of the operations that have succeeded. Hard links share one list of tags."""

    blocks: dict[str, list[int]] = field(default_factory=dict)

    def create(self, name: str, tag: int, count: int) -> None:
        """Also truncates an existing file, under all its names."""
        self.blocks.setdefault(name, [])[:] = [tag] * count

    def write(self, name: str, tag: int, first: int, count: int) -> None:
        assert first <= len(self.blocks[name])
        self.blocks[name][first : first + count] = [tag] * count

    def rename(self, name: str, new_name: str) -> None:
        self.blocks[new_name] = self.blocks.pop(name)

    def link(self, name: str, new_name: str) -> None:
        self.blocks[new_name] = self.blocks[name]

    def delete(self, name: str) -> None:
        del self.blocks[name]

    def link_count(self, name: str) -> int:
        return sum(blocks is self.blocks[name] for blocks in self.blocks.values())

    def snapshot(self) -> "Files":
        return copy.deepcopy(self)

    def check_content(self, name: str, seen: list[int]) -> None:
        written = self.blocks[name]
        if seen != written:
            raise Violation(Check.CONTENT, f"{name} has {describe(seen)} instead of {describe(written)}")

    def check_names(self, seen: Iterable[str]) -> None:
        names = set(seen)
        if missing := self.blocks.keys() - names:
            raise Violation(Check.NAMES, f"these files are missing: {sorted(missing)}")
        if extra := names - self.blocks.keys():
            raise Violation(Check.NAMES, f"these files should not exist: {sorted(extra)}")


def describe(blocks: list[int]) -> str:
    words = {ZEROS: "zeros", GARBAGE: "garbage"}
    parts = [f"{count} x {words.get(tag, f'write {tag}')}" for tag, count in Counter(blocks).items()]
    return f"[{', '.join(parts)}]"


@dataclass
class ScratchFile:
    # The start of the last operation that has succeeded, so the file was used at this time or later.
    last_use: float
    is_open: bool = False
    # The time of a use that may have met the purge at work, which then takes the name away and returns it.
    late_use: float | None = None
    is_missing: bool = False


@dataclass
class Scratch:
    """The record of the files that a purge rule may delete once they were unused for `age` seconds."""

    age: float
    files: dict[str, ScratchFile] = field(default_factory=dict)

    def use(self, name: str, started: float) -> None:
        file = self.files.setdefault(name, ScratchFile(started))
        if not file.is_open and started - file.last_use >= self.age:
            file.late_use = started
        elif file.late_use is not None and started - file.late_use > PURGE_RACE_SECONDS:
            file.late_use = None
        file.last_use = started
        file.is_missing = False

    def open(self, name: str, started: float) -> None:
        self.use(name, started)
        self.files[name].is_open = True

    def close_all(self) -> None:
        for file in self.files.values():
            file.is_open = False

    def check_listing(self, seen: Iterable[str], started: float, ended: float) -> list[str]:
        """Returns the files that were rightly purged since the last listing, and forgets them."""
        names = set(seen)
        purged = []
        for name, file in self.files.items():
            idle = ended - file.last_use
            if name in names:
                file.is_missing = False
                if file.is_open:
                    file.last_use = started
            elif file.is_missing:
                continue
            elif idle >= self.age and not file.is_open:
                purged.append(name)
            elif file.late_use is not None:
                file.is_missing = True
            else:
                use = "while it was open" if file.is_open else f"at most {idle:.0f} s after its last use"
                raise Violation(Check.PURGE, f"{name} was purged {use}")

        for name in purged:
            del self.files[name]
        return purged

    def missing(self) -> list[str]:
        return [name for name, file in self.files.items() if file.is_missing]

    def check_all_returned(self) -> None:
        if names := self.missing():
            raise Violation(Check.PURGE, f"these files were purged although they had just been read: {names}")


@dataclass
class Excuse:
    """A fault during which Lustre or the manual allows errors: on these hosts, or in this area."""

    started: float
    ended: float | None = None
    hosts: tuple[str, ...] = ()
    area: Area | None = None
    hits_server: bool = False


@dataclass(frozen=True)
class FailedOperation:
    text: str
    # An errno value, or None if a program has failed.
    code: int | None
    host: str
    area: Area
    started: float
    ended: float
    creates_file: bool = False


def check_error(operation: FailedOperation, excuses: Iterable[Excuse]) -> None:
    if operation.code == errno.ENOENT:
        raise Violation(Check.NAMES, operation.text)

    for excuse in excuses:
        has_begun = excuse.started <= operation.ended
        is_over = excuse.ended is not None and excuse.ended + ERROR_GRACE_SECONDS < operation.started
        if has_begun and not is_over and (operation.host in excuse.hosts or operation.area == excuse.area):
            return

        # A restarted MDT refuses new files until one OST is back (`lod_qos_prep_create` in lod_qos.c).
        has_osts = excuse.ended is not None and excuse.ended + OST_START_SECONDS < operation.started
        is_refused_creation = operation.creates_file and operation.code == errno.ERANGE
        if has_begun and excuse.hits_server and not has_osts and is_refused_creation:
            return
    raise Violation(Check.ERRORS, operation.text)


def check_wait(operation: str, started: float, faults_ended: float, now: float, patience: float) -> None:
    if now - max(started, faults_ended) > patience:
        raise Violation(Check.WAITING, f"{operation} has waited for {now - started:.0f} s")


@dataclass(frozen=True)
class MountSample:
    """The targets that a server had mounted at some moment between two times."""

    host: str
    targets: frozenset[str]
    started: float
    ended: float


@dataclass
class Mounts:
    """Servers cannot be asked at the same moment. So a target counts as mounted twice only if one server has
    had it between two successive samples in which another server had it."""

    recent: list[MountSample] = field(default_factory=list)

    def check(self, sample: MountSample) -> None:
        earlier = [old for old in self.recent if sample.ended - old.started <= MAX_SAMPLE_GAP_SECONDS]
        self.recent = [*earlier, sample]
        own = [old for old in earlier if old.host == sample.host]
        if not own:
            return

        previous = own[-1]
        for other in earlier:
            is_between = previous.ended <= other.started and other.ended <= sample.started
            targets = previous.targets & other.targets & sample.targets
            if other.host != sample.host and is_between and targets:
                raise Violation(Check.MOUNTS, f"{sample.host} and {other.host} both have {sorted(targets)}")


class Work(Enum):
    """What the rules and the movers have done, as far as a user or the archive's disk shows it."""

    RELEASED = "found released"
    RESTORED = "restored with the right bytes"
    REMOVED = "deleted, and removed from the archive"
    PURGED = "purged"


REQUIRED_WORK = [
    *((area, work) for area in ARCHIVED_AREAS for work in (Work.RELEASED, Work.RESTORED, Work.REMOVED)),
    (Area.SCRATCH, Work.PURGED),
]


def check_work(counts: Counter[tuple[Area, Work]]) -> None:
    """Without this check, a site whose rules do nothing would pass."""
    missing = [f"{work.value} in {area.value}" for area, work in REQUIRED_WORK if not counts[area, work]]
    if missing:
        raise Violation(Check.WORK, f"no file was {'; '.join(missing)}")


class Verdict(Enum):
    """The values are the exit codes."""

    PASSED = 0
    FAILED = 1
    INCOMPLETE = 3


def verdict(violations: list[Violation], not_run: list[str]) -> Verdict:
    if violations:
        return Verdict.FAILED
    return Verdict.INCOMPLETE if not_run else Verdict.PASSED
