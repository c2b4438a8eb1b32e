"""The users. Each has its own directory, and its own record of the files there."""

import itertools
import random
import threading
import time
from collections.abc import Callable

from model import Area, Check, Files, Scratch, Violation, Work
from options import PURGE_AGE_SECONDS, TEST_DIRECTORY
from report import Report
from session import Reply, Session

# With more files, each stays released for longer.
FILES_PER_USER = 24
DIRECTORIES_PER_USER = 3
# The mover treats files from 1 MiB differently.
BLOCK_COUNTS = [1, 1, 2, 5, 16, 40, 300]
MAX_BLOCKS = 600

SCRATCH_FILES_IN_USE = 4
# A purge rule takes only 100 files per day from a small file system.
ABANDONED_FILES = 50
ROUND_SECONDS = 600


class User:
    """A user stops at its first violation, so that its files stay as evidence."""

    def __init__(self, report: Report, number: int, area: Area) -> None:
        options = report.options
        self.report = report
        self.area = area
        self.name = f"{area.value}{number}"
        self.host = options.roles.users[number % len(options.roles.users)]
        self.directory = f"{options.mount}/{TEST_DIRECTORY}/{area.value}/{self.name}"
        self.session = Session(report, self.name, self.host, area, self.directory, options.uid)
        self.dice = random.Random(f"{options.seed} user {number}")
        self.numbers = itertools.count(number * 10**9 + 1)
        self.files = Files()
        # Held during an operation and the update of the record.
        self.turn = threading.Lock()
        self.has_failed = False

    def sessions(self) -> list[Session]:
        return [self.session]

    def take_turn(self, action: Callable[[], None]) -> None:
        with self.turn:
            if self.has_failed:
                return
            has_succeeded = False
            with self.report.catching(self.name):
                action()
                has_succeeded = True
            self.has_failed = not has_succeeded

    def work(self, must_stop: threading.Event) -> None:
        while not self.has_failed and not must_stop.wait(self.report.options.pause):
            self.take_turn(self.step)

    def step(self) -> None:
        raise NotImplementedError

    def check_all(self) -> None:
        raise NotImplementedError

    def new_name(self) -> str:
        return f"d{self.dice.randrange(DIRECTORIES_PER_USER)}/f{next(self.numbers)}"

    def create(self, name: str) -> None:
        tag = next(self.numbers)
        count = self.dice.choice(BLOCK_COUNTS)
        self.session.perform("create", path=name, tag=tag, count=count)
        self.files.create(name, tag, count)


class ArchiveUser(User):
    """Works on files that the rules archive and release."""

    def __init__(self, report: Report, number: int, area: Area) -> None:
        super().__init__(report, number, area)
        self.root_session = Session(report, f"root-{self.name}", self.host, area, self.directory, uid=0)
        self.backup_directory = f"/var/tmp/coordinatool-soak-{self.name}"
        self.backup = Files()
        # The files that had a copy when they lost their last name: the FID, and the time of the deletion.
        self.deletions: dict[str, float] = {}

    def sessions(self) -> list[Session]:
        return [self.session, self.root_session]

    def step(self) -> None:
        names = list(self.files.blocks)
        if len(names) < FILES_PER_USER:
            self.create(self.new_name())
            return

        weights: dict[Callable[[str], None], int] = {
            self.read: 10,
            self.overwrite: 3,
            self.append: 1,
            self.rewrite: 1,
            self.replace: 1,
            self.rename: 2,
            self.link: 1,
            self.delete: 2,
        }
        (operation,) = self.dice.choices(list(weights), list(weights.values()))
        operation(self.dice.choice(names))

    def access(self, operation: str, name: str, **arguments: int) -> Reply:
        reply = self.session.perform(operation, path=name, **arguments)
        self.report.count(self.area, Work.RELEASED, reply["was_released"])
        return reply

    def read(self, name: str) -> None:
        reply = self.access("read", name)
        self.files.check_content(name, reply["blocks"])
        self.report.count(self.area, Work.RESTORED, reply["was_released"])

    def write(self, name: str, first: int, count: int) -> None:
        tag = next(self.numbers)
        self.access("write", name, tag=tag, first=first, count=count)
        self.files.write(name, tag, first, count)

    def overwrite(self, name: str) -> None:
        """Keeps the size, because an outdated copy of the right size is the hardest to notice."""
        size = len(self.files.blocks[name])
        first = self.dice.randrange(size)
        self.write(name, first, self.dice.randint(1, size - first))

    def append(self, name: str) -> None:
        if (size := len(self.files.blocks[name])) < MAX_BLOCKS:
            self.write(name, size, self.dice.choice(BLOCK_COUNTS))

    def rewrite(self, name: str) -> None:
        tag = next(self.numbers)
        count = self.dice.choice(BLOCK_COUNTS)
        self.access("rewrite", name, tag=tag, count=count)
        self.files.create(name, tag, count)

    def replace(self, name: str) -> None:
        draft = self.new_name()
        self.create(draft)
        self.session.perform("rename", path=draft, new_path=name)
        self.files.rename(draft, name)

    def name_beside_another_file(self) -> str:
        directory = self.dice.choice(list(self.files.blocks)).partition("/")[0]
        return f"{directory}/f{next(self.numbers)}"

    def rename(self, name: str) -> None:
        new_name = self.name_beside_another_file()
        self.session.perform("rename", path=name, new_path=new_name)
        self.files.rename(name, new_name)

    def link(self, name: str) -> None:
        new_name = self.name_beside_another_file()
        self.session.perform("link", path=name, new_path=new_name)
        self.files.link(name, new_name)

    def delete(self, name: str) -> None:
        reply = self.session.perform("delete", path=name)
        if "archived_fid" in reply and self.files.link_count(name) == 1:
            self.deletions[reply["archived_fid"]] = self.report.now()
        self.files.delete(name)

    def back_up(self) -> None:
        self.root_session.perform("back_up", backup=self.backup_directory)
        self.root_session.close()
        self.backup = self.files.snapshot()

        # rsync would overlook a later write that has the same mtime in seconds.
        time.sleep(2)

    def copy_back(self, is_in_place: bool) -> None:
        """A changed file gets its old xattrs back, in place under the same FID, or else under a new one."""
        operation = "copy_back_in_place" if is_in_place else "copy_back"
        self.root_session.perform(operation, backup=self.backup_directory)
        self.root_session.close()
        self.files = self.backup.snapshot()

    def check_names(self) -> None:
        self.files.check_names(self.session.perform("names")["names"])

    def check_all(self) -> None:
        self.check_names()
        for name in self.files.blocks:
            self.read(name)


class ScratchUser(User):
    """Keeps one file open, reads some files again and again, and abandons others to the purge."""

    def __init__(self, report: Report, number: int) -> None:
        super().__init__(report, number, Area.SCRATCH)
        self.scratch = Scratch(PURGE_AGE_SECONDS)
        self.session.on_close = self.scratch.close_all
        self.in_use: list[str] = []
        # The times at which abandoned files are read once more, while they may be on the list.
        self.late_reads: dict[str, float] = {}
        self.last_abandoned = 0.0

    def step(self) -> None:
        self.check_listing()
        if len(self.in_use) < SCRATCH_FILES_IN_USE:
            self.in_use.append(self.add_file())
        if not any(file.is_open for file in self.scratch.files.values()):
            self.add_open_file()
        self.abandon_file_if_due()

        self.in_use.append(self.in_use.pop(0))
        self.read(self.in_use[0])
        for name in [name for name, due in self.late_reads.items() if due <= self.report.now()]:
            if self.late_reads.pop(name, None):
                self.read(name)

    def add_file(self) -> str:
        name = self.new_name()
        started = self.report.now()
        self.create(name)
        self.scratch.use(name, started)
        return name

    def add_open_file(self) -> None:
        name = self.add_file()
        started = self.report.now()
        self.session.perform("keep_open", path=name)
        self.scratch.open(name, started)

    def abandon_file_if_due(self) -> None:
        now = self.report.now()
        if now - self.last_abandoned < self.report.options.rounds * ROUND_SECONDS / ABANDONED_FILES:
            return
        self.last_abandoned = now
        name = self.add_file()
        if self.dice.random() < 0.5:
            self.late_reads[name] = now + PURGE_AGE_SECONDS * self.dice.uniform(1.2, 2.5)

    def read(self, name: str) -> None:
        started = self.report.now()
        try:
            reply = self.session.perform("read_plainly", path=name)
        except Violation as violation:
            if violation.check != Check.NAMES:
                raise
            # The listing decides whether the purge was right.
            self.check_listing()
            return
        self.files.check_content(name, reply["blocks"])
        self.scratch.use(name, started)

    def check_listing(self) -> None:
        started = self.report.now()
        names = self.session.perform("names")["names"]
        for name in self.scratch.check_listing(names, started, self.report.now()):
            self.report.log(f"{self.name}: {name} was purged")
            self.report.count(self.area, Work.PURGED)
            self.files.delete(name)
            self.late_reads.pop(name, None)
            if name in self.in_use:
                self.in_use.remove(name)

    def check_all(self) -> None:
        self.check_listing()
        self.scratch.check_all_returned()
        for name in list(self.scratch.files):
            if name in self.scratch.files:
                self.read(name)
