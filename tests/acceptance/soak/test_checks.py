#!/usr/bin/python3 -B
"""Shows that each check of the soak test accepts a right history, and can fail. It needs no site."""

import errno
import os
import shutil
import tempfile
import unittest
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import model
import user_program
from model import GARBAGE, ZEROS, Area, Check, Excuse, Files, Mounts, MountSample, Scratch, Verdict, Violation
from schedule import Kind, Roles, plan_round


class CheckTest(unittest.TestCase):
    @contextmanager
    def violates(self, check: Check) -> Iterator[None]:
        with self.assertRaises(Violation) as caught:
            yield
        self.assertEqual(caught.exception.check, check)


class Content(CheckTest):
    def setUp(self) -> None:
        self.files = Files()
        self.files.create("a", tag=1, count=2)
        self.files.write("a", tag=2, first=1, count=2)

    def test_only_the_last_written_bytes_pass(self) -> None:
        self.files.check_content("a", [1, 2, 2])
        for seen in ([1, 1], [1, 1, 2], [1, 2], [1, 2, 2, 2], [ZEROS] * 3, [1, GARBAGE, 2], []):
            with self.subTest(seen), self.violates(Check.CONTENT):
                self.files.check_content("a", seen)

    def test_a_write_shows_under_every_hard_link(self) -> None:
        self.files.link("a", "b")
        self.files.rename("b", "c")
        self.files.create("a", tag=3, count=1)

        self.files.check_content("c", [3])
        with self.violates(Check.CONTENT):
            self.files.check_content("c", [1, 2, 2])

    def test_a_backup_keeps_the_old_content_and_the_links(self) -> None:
        self.files.link("a", "b")
        backup = self.files.snapshot()
        self.files.write("a", tag=3, first=0, count=1)

        backup.check_content("a", [1, 2, 2])
        self.assertEqual(backup.link_count("b"), 2)

    def test_a_lost_file_and_a_returned_name_fail(self) -> None:
        self.files.link("a", "b")
        self.files.delete("b")

        self.files.check_names(["a"])
        for seen in ([], ["b"], ["a", "b"]):
            with self.subTest(seen), self.violates(Check.NAMES):
                self.files.check_names(seen)

    def test_a_reader_notices_a_damaged_moved_short_or_empty_block(self) -> None:
        block = user_program.block(7, index=3)
        self.assertEqual(user_program.tag_of(block, 3), 7)

        self.assertEqual(user_program.tag_of(block[:-1] + bytes([block[-1] ^ 1]), 3), GARBAGE)
        self.assertEqual(user_program.tag_of(block, 4), GARBAGE)
        self.assertEqual(user_program.tag_of(block[:-1], 3), GARBAGE)
        self.assertEqual(user_program.tag_of(bytes(len(block)), 3), ZEROS)


class CopyBack(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.directory)
        self.addCleanup(os.chdir, os.getcwd())

    def write_with_same_mtime(self, parent: str, text: str) -> Path:
        path = self.directory / parent / "file"
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        os.utime(path, (1000, 1000))
        return path

    def test_a_repeat_copies_a_file_of_which_a_crash_has_kept_only_the_mtime(self) -> None:
        backup = self.write_with_same_mtime("backup", "right")
        operations = user_program.Operations(restore_command=None)

        for copy_back in (operations.copy_back, operations.copy_back_in_place):
            file = self.write_with_same_mtime("user", "wrong")
            os.chdir(file.parent)
            copy_back(str(backup.parent), is_repeat=True)
            self.assertEqual(file.read_text(), "right")


class Purge(CheckTest):
    def setUp(self) -> None:
        self.scratch = Scratch(age=60)
        self.scratch.use("a", 0)

    def test_an_unused_file_may_be_purged(self) -> None:
        self.assertEqual(self.scratch.check_listing([], 60, 61), ["a"])
        self.scratch.check_all_returned()

    def test_the_purge_of_a_recently_read_file_fails(self) -> None:
        self.scratch.use("a", 50)
        with self.violates(Check.PURGE):
            self.scratch.check_listing([], 100, 101)

    def test_the_purge_of_an_open_file_fails(self) -> None:
        self.scratch.open("a", 1)
        with self.violates(Check.PURGE):
            self.scratch.check_listing([], 1000, 1001)

    def test_a_file_ages_only_from_when_it_was_last_known_to_be_open(self) -> None:
        self.scratch.open("a", 1)
        self.scratch.check_listing(["a"], 500, 501)
        self.scratch.close_all()
        with self.violates(Check.PURGE):
            self.scratch.check_listing([], 510, 511)
        self.assertEqual(self.scratch.check_listing([], 570, 571), ["a"])

    def test_a_file_that_was_read_during_its_purge_must_return(self) -> None:
        self.scratch.use("a", 120)
        self.assertEqual(self.scratch.check_listing([], 121, 122), [])
        self.assertEqual(self.scratch.check_listing([], 900, 901), [])
        with self.violates(Check.PURGE):
            self.scratch.check_all_returned()

        self.scratch.check_listing(["a"], 902, 903)
        self.scratch.check_all_returned()

    def test_a_late_read_excuses_no_purge_after_further_reads(self) -> None:
        for moment in (120, 160, 200):
            self.scratch.use("a", moment)
        with self.violates(Check.PURGE):
            self.scratch.check_listing([], 201, 202)


class Errors(CheckTest):
    FAILURE = model.FailedOperation("read", errno.EIO, "login1", Area.NATIVE, started=1000, ended=1001)

    def test_only_a_fault_of_that_host_or_area_at_that_time_excuses_an_error(self) -> None:
        model.check_error(self.FAILURE, [Excuse(900, None, hosts=("login1",))])
        model.check_error(self.FAILURE, [Excuse(900, 990, area=Area.NATIVE)])

        for excuses in (
            [],
            [Excuse(900, None, hosts=("oss1",))],
            [Excuse(900, None, area=Area.POSIX)],
            [Excuse(100, 200, hosts=("login1",))],
            [Excuse(1002, None, hosts=("login1",))],
        ):
            with self.subTest(excuses), self.violates(Check.ERRORS):
                model.check_error(self.FAILURE, excuses)

    def test_the_fault_of_a_server_excuses_only_a_creation_without_osts(self) -> None:
        refused = replace(self.FAILURE, code=errno.ERANGE, creates_file=True)
        fault = Excuse(800, 850, hosts=("oss1",), hits_server=True)
        model.check_error(refused, [fault])

        for failure, excuse in (
            (replace(refused, creates_file=False), fault),
            (replace(refused, code=errno.EIO), fault),
            (refused, replace(fault, hits_server=False)),
            (refused, replace(fault, started=100, ended=200)),
        ):
            with self.subTest((failure, excuse)), self.violates(Check.ERRORS):
                model.check_error(failure, [excuse])

    def test_no_fault_excuses_a_missing_file(self) -> None:
        with self.violates(Check.NAMES):
            model.check_error(
                replace(self.FAILURE, code=errno.ENOENT), [Excuse(900, None, hosts=("login1",))]
            )

    def test_a_wait_fails_once_it_has_outlasted_the_faults(self) -> None:
        model.check_wait("read", started=0, faults_ended=500, now=550, patience=100)
        model.check_wait("read", started=600, faults_ended=500, now=650, patience=100)
        with self.violates(Check.WAITING):
            model.check_wait("read", started=0, faults_ended=500, now=601, patience=100)


class DoubleMounts(CheckTest):
    def sample(self, *samples: tuple[str, bool, float, float]) -> None:
        mounts = Mounts()
        for host, is_mounted, started, ended in samples:
            mounts.check(MountSample(host, frozenset(["OST0000"] if is_mounted else []), started, ended))

    def test_a_target_on_two_servers_fails(self) -> None:
        with self.violates(Check.MOUNTS):
            self.sample(("oss1", True, 0, 1), ("oss2", True, 1, 2), ("oss1", True, 2, 3))

    def test_a_move_and_a_move_back_pass(self) -> None:
        self.sample(("oss1", True, 0, 1), ("oss2", True, 1, 2), ("oss1", False, 2, 3), ("oss1", True, 4, 5))
        self.sample(("oss1", True, 0, 1), ("oss2", True, 20, 21), ("oss1", True, 40, 41))

    def test_a_slow_reply_from_before_a_move_passes(self) -> None:
        self.sample(("oss2", True, 1, 2), ("oss1", True, 0, 3), ("oss2", True, 3, 4))


class Result(CheckTest):
    def test_each_kind_of_work_is_required(self) -> None:
        model.check_work(Counter(model.REQUIRED_WORK))
        for missing in model.REQUIRED_WORK:
            with self.subTest(missing), self.violates(Check.WORK):
                model.check_work(Counter(work for work in model.REQUIRED_WORK if work != missing))

    def test_a_fault_that_was_not_run_is_no_pass(self) -> None:
        self.assertEqual(model.verdict([], []), Verdict.PASSED)
        self.assertEqual(model.verdict([], ["freeze"]), Verdict.INCOMPLETE)
        self.assertEqual(model.verdict([Violation(Check.HEALTH, "")], ["freeze"]), Verdict.FAILED)


class Schedule(unittest.TestCase):
    ROLES = Roles(["mds1", "oss1"], ["mgmt1"], ["hsm1"], ["mover1"], ["policy1"], [], ["mgmt1"], ["login1"])

    def test_the_seed_and_the_round_select_the_faults(self) -> None:
        faults = plan_round(1, 1, self.ROLES)
        self.assertEqual(faults, plan_round(1, 1, self.ROLES))
        self.assertNotEqual(faults, plan_round(2, 1, self.ROLES))
        self.assertNotEqual(faults, plan_round(1, 2, self.ROLES))

    def test_each_round_has_every_kind_of_fault(self) -> None:
        self.assertEqual({fault.kind for fault in plan_round(1, 1, self.ROLES)}, set(Kind))


if __name__ == "__main__":
    unittest.main()
