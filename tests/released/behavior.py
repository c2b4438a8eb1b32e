"""Compares exit codes, defaults of options, JSON fields and metrics, on a running site."""

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import examples
from difference import Difference
from lab import ARCHIVE, MOUNT, PATIENCE_SECONDS, Lab, wait

# A command of a release that runs this long counts as one that never ends, such as a service or `top`.
ENDLESS_SECONDS = 5
# Such a service must keep running today, so a busy machine must not make it seem endless.
ENDLESS_SERVICE_SECONDS = 30
CLIENTS = ("ctool", "coordinatool-client", "halo")
ENDLESS = "running"
USAGE_ERROR = "2"

# Few of the manual's examples name files that exist. These do, and each runs twice, like all examples.
FILE_COMMANDS = """
archive --wait data/new
release data/new
restore --wait data/new
wait --for archive data/new
explain data/released
remove --wait data/new
release data/new
archive --wait data/missing
drain mover1 --wait
undrain mover1
drain absent
undrain absent
history
top --once
"""

Observations = dict[str, str]


def shape(value: Any, path: str, observations: Observations) -> None:
    """Records the type of each field in a JSON value. The items of a list count as one."""
    if isinstance(value, dict):
        observations[path] = "object"
        for key, item in value.items():
            shape(item, f"{path}.{key}", observations)
    elif isinstance(value, list):
        observations[path] = "list"
        for item in value:
            shape(item, f"{path}.[]", observations)
    elif value is None:
        observations.setdefault(path, "null")
    else:
        observations[path] = "number" if type(value) in (int, float) else type(value).__name__


def observe_json(text: str, name: str, observations: Observations) -> None:
    """`text` is one JSON document, or has one in each line."""
    for documents in ([text], text.splitlines()):
        try:
            parsed = [json.loads(document) for document in documents]
        except ValueError:
            continue
        for document in parsed:
            shape(document, f"field of {name}: ", observations)
        return


def observe_command(
    lab: Lab, clients: Path, words: list[str], observations: Observations, before: Observations
) -> bool:
    """`before` has the release's results, and is empty while they are recorded. Returns whether the release's command
    has ended."""
    name = f"`{shlex.join(words)}`"
    subject = f"exit code of {name}"
    has_ended_before = before.get(subject, ENDLESS) != ENDLESS
    if has_ended_before:
        limit = PATIENCE_SECONDS
    else:
        limit = ENDLESS_SECONDS if before or words[0] in CLIENTS else ENDLESS_SERVICE_SECONDS

    try:
        result = subprocess.run(
            [clients / words[0], *words[1:]], env=lab.environment, capture_output=True, timeout=limit, check=False
        )
        observations[subject] = str(result.returncode)
        observations[f"errors of {subject}"] = result.stderr.decode(errors="replace")
        observe_json(result.stdout.decode(errors="replace"), name, observations)
    except subprocess.TimeoutExpired:
        observations[subject] = ENDLESS

    # A service must keep running, but a client may have been merely slow.
    if before and not has_ended_before and words[0] in CLIENTS:
        observations[subject] = ENDLESS
    return (before or observations)[subject] != ENDLESS


def observe_apis(lab: Lab, services: list[str], observations: Observations) -> None:
    for service in services:
        document = lab.get(service, "/api/v1/openapi.json") or lab.get(service, f"/api/v1/{service}/openapi.json")
        routes = json.loads(document)["paths"] if document else {f"/api/v1/{service}/status": {"get": {}}}
        for path, methods in routes.items():
            observations |= {f"route {method} {re.sub('{[^}]*}', '{}', path)}": "exists" for method in methods}
            if "get" in methods and not re.search(r"{|openapi|hsm/events|stream", path):
                observe_json(lab.get(service, path) or "", f"GET {path}", observations)

        for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", lab.get(service, "/metrics") or "", re.MULTILINE):
            observations[f"metric {name}"] = kind


def wait_for_survey(lab: Lab, services: list[str]) -> None:
    """The survey has one field for each state that a file had during its last pass."""

    def has_all_states() -> bool:
        states = lab.response("policy", "profiles").get("by_state")
        return states is None or {"new", "archived", "released"} == set(states)

    if "policy" in services:
        wait("the survey has the states of the files", has_all_states)


def wait_for_catalog(lab: Lab, services: list[str]) -> None:
    """A catalog from between the `archive` and the `remove` of `FILE_COMMANDS` would name a copy that is gone, and
    `ctool recover` would fail. The second catalog is due only after ten minutes. Engines before 1.0.0 write none."""

    def has_all_catalogs() -> bool:
        status = lab.response("policy", "status")
        return bool(status) and all(catalog["latest"] for catalog in status.get("catalogs", []))

    if "policy" in services:
        wait("the engine writes its first catalog", has_all_catalogs)


def observe_site(release: Path, services: Path, clients: Path, today: Path, before: Observations) -> Observations:
    """Runs the commands of a release's manual. `clients` also provides the movers and the policy engine."""
    programs = release / "programs"
    lab = Lab(today)
    lab.configure(programs, [str(ARCHIVE)])

    # The files come first, so that the engine's first catalog has them.
    Path("data").symlink_to(MOUNT / "data")
    (MOUNT / "data").mkdir()
    for name in ("new", "archived", "released"):
        (MOUNT / "data" / name).write_text(name)

    names = lab.start_services(services, clients, programs)
    lab.archive(MOUNT / "data/archived")
    lab.archive(MOUNT / "data/released")
    lab.output("lfs", "hsm_release", MOUNT / "data/released")
    wait_for_catalog(lab, names)

    observations: Observations = {}
    own = [["coordinatool-client", *line.split()] for line in FILE_COMMANDS.strip().splitlines()]
    for index, words in enumerate(own + examples.commands(release / "source")):
        if index == len(own):
            wait_for_survey(lab, names)
            observe_apis(lab, names, observations)
        if not (programs / words[0]).exists():
            continue

        has_ended = observe_command(lab, clients, words, observations, before)
        # The daemon quits some time after such a command, which would make the next results random.
        if any("quit" in word for word in words):
            lab.stop("hsm")
            lab.start_services(services, clients, programs)
        elif has_ended:
            observe_command(lab, clients, [*words, "--json"], observations, before)
    return observations


def observe_options(programs: Path, commands: list[list[str]] | None) -> tuple[list[list[str]], Observations]:
    """Reads the options and their defaults from the help of `commands`, or of all commands that it can find."""
    pending = list(
        commands or [[path.name] for path in sorted(programs.iterdir()) if examples.PROGRAM.fullmatch(path.name)]
    )
    visited, observations = [], {}
    while pending:
        words = pending.pop(0)
        result = subprocess.run(
            [programs / words[0], *words[1:], "--help"], capture_output=True, text=True, check=False
        )
        usage = re.search(r"^Usage: .*", result.stdout, re.MULTILINE)
        if result.returncode != 0 or not usage or words[-1] not in usage[0]:
            continue
        visited.append(words)

        for option, text in re.findall(
            r"^ +(?:-\w, )?(--[\w-]+)(.*?)(?=^ +(?:-\w, )?--\w|^\S|\Z)", result.stdout, re.M | re.S
        ):
            default = re.search(r"\[default: ([^\s\]]+)\]", " ".join(text.split()))
            if default:
                observations[f"default of `{' '.join(words)} {option}`"] = default[1]
        if commands is None:
            listed = re.findall(r"^(?:[A-Z]\w+)? {2,10}([a-z][a-z-]+) +[A-Z]", result.stdout, re.MULTILINE)
            pending += [[*words, name] for name in listed if name != "help" and name not in words]
    return visited, observations


def compare(before: Observations, after: Observations, prefix: str = "") -> Iterator[Difference]:
    for subject, old in before.items():
        new = after.get(subject, "missing")
        # Messages are only shown. A command line that the release has rejected may become valid.
        if subject.startswith("errors of") or subject.startswith("exit code") and old == USAGE_ERROR:
            continue
        if subject.startswith("field of"):
            # The content of an optional object or of a list depends on the moment.
            parent = subject.rpartition(".")[0]
            is_absent = new == "missing" and not subject.endswith(": ") and after.get(parent) != "object"
            if is_absent or "null" in (old, new) and new != "missing":
                continue
        if new != old:
            yield Difference(
                prefix + subject, old, new, " / ".join(one.get(f"errors of {subject}", "") for one in (before, after))
            )


def survive_upgrade(release: Path, today: Path) -> None:
    """Fails unless today's programs take over the stored data of a release, and restore its files."""
    programs = release / "programs"
    lab = Lab(today)
    lab.configure(programs, [str(ARCHIVE)])
    lab.start_services(programs, programs, programs)
    files = {MOUNT / f"archive-{archive_id}": archive_id for archive_id in (1, 2)}
    for file, archive_id in files.items():
        file.write_text(file.name)
        lab.archive(file, archive_id)
        lab.output("lfs", "hsm_release", file)
    lab.output(programs / "coordinatool-client", "drain", "absent")

    # An upgrade can be undone, except for the policy index.
    for version in (today, programs):
        lab.stop_services()
        if version == programs:
            subprocess.run(["rm", "-rf", "/var/lib/coordinatool-policy", MOUNT / ".coordinatool-policy"], check=True)
        lab.start_services(version, version, programs)
        assert any(mover["id"] == "absent" and mover["drained"] for mover in lab.response("hsm", "movers"))
        for file, archive_id in files.items():
            assert lab.read(file) == file.name, file
            lab.wait_idle(file)
            file.write_text(file.name)
            lab.output("lfs", "hsm_set", "--dirty", file)
            lab.archive(file, archive_id)
            lab.output("lfs", "hsm_release", file)
