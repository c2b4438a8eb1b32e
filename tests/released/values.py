"""Compares what two versions read from the configurations of the older one, and from the inputs of its tests."""

import re
import subprocess
from pathlib import Path

import examples
from difference import Difference

POLICY = "mount: /mnt/lustre\nchangelog_user: cl1\n"
HA = "hosts:\n  - {hostname: oss1, resources: {}}\n"
VALUE = re.compile(r"[-+.]?\d[\w.% ]{0,11}|(?i:on|off|yes|no|true|false|none|never|auto|any|all)")

# For each parser: the paths of its tests, and the texts into which a fragment from a test is inserted at the `@`.
PARSERS = {
    "daemon": (r"config|settings|base/|harness", ["@"]),
    "mover": (r"config|settings|base/", ["@"]),
    "web": (r"web/.*(config|notif)|base/", ["@", "observe: oss1\n@"]),
    "ha": (r"ha.*(config|yaml)|harness.*ha|base/|yaml", ["@", HA + "@", HA + "cluster: {@}"]),
    "policy": (
        r"policy-core/src/(config|condition|units|hints|decision)|tests/policy|base/",
        [
            "@",
            POLICY + "@",
            POLICY + "rules: [@]",
            POLICY + "rules: [{name: a, @}]",
            POLICY + "rules: [{name: a, action: archive, @}]",
            POLICY + "rules: [{name: a, action: purge, @}]",
            POLICY + "exclude: |\n  @",
        ],
    ),
    "s3": (r"s3", ["@", "@?credentials=/keys", "@&credentials=/keys", "s3://bucket/prefix?credentials=/keys&@"]),
}

# For each parser: how a test's input assigns a value to a key. Every such key is tried with the values of all tests.
ASSIGNMENT = {
    "daemon": r"^#? ?([a-z_]+ )\S+$",
    "mover": r"^#? ?([a-z_]+ )\S+$",
    "web": r"^#? ?([a-z_]+: )\S+$",
    "ha": r"\b([a-z_]+: )\d",
    "policy": r"\b([a-z_]+(?::| [<>]) )\d",
    "s3": r"\b([a-z_]+=)\d",
}


def read_values(programs: Path, parser: str, inputs: list[str]) -> list[str]:
    """Returns the `Debug` text of what `parser` reads from each input. It is empty for a rejected input."""
    stream = "".join(f"{text}\0" for text in inputs).encode(errors="replace")
    output = subprocess.run([programs / "values", parser], input=stream, stdout=subprocess.PIPE, check=True).stdout
    return output.decode().split("\0")[:-1]


def inputs_of(source: Path, programs: Path, parser: str) -> list[str]:
    path_pattern, frames = PARSERS[parser]
    fragments = {text for text in examples.test_strings(source, path_pattern) if "\0" not in text}
    whole = {text for text in examples.configurations(source) if "\0" not in text}
    inputs = whole | {frame.replace("@", fragment) for frame in frames for fragment in fragments}

    # Find the frames in which each key is valid first, because all combinations would take too long.
    keys = set(re.findall(ASSIGNMENT[parser], "\n".join(fragments | whole), re.MULTILINE))
    places = sorted({frame.replace("@", f"{key}@") for frame in frames for key in keys})
    valid = {
        place
        for value in ("10", "10s", "50%", "on", "true")
        for place, result in zip(places, read_values(programs, parser, [place.replace("@", value) for place in places]))
        if result
    }
    words = {word for fragment in fragments for word in [fragment, *fragment.split()] if VALUE.fullmatch(word)}

    # Values that differ only in their digits, such as `5s` and `7s`, test the same thing.
    forms = {re.sub(r"[1-9]\d{0,2}", "1", word): word for word in sorted(words)}
    return sorted(inputs | {place.replace("@", word) for place in valid for word in forms.values()})


def fields(debug: str) -> dict[str, str]:
    """Maps the path of each field in a `Debug` text to its value. Type names are left out, since they may change."""
    result: dict[str, str] = {}
    path: list[str] = []
    positions = [0]
    for line in debug.splitlines():
        line = line.strip().rstrip(",")
        if line in ("}", "]", ")"):
            path.pop()
            positions.pop()
            continue

        name, separator, value = line.partition(": ")
        if not separator or line.startswith('"') and not name.endswith('"'):
            name, value = str(positions[-1]), line
        positions[-1] += 1

        if value[-1] in "{[(":
            path.append(name)
            positions.append(0)
        else:
            result[".".join([*path[1:], name])] = value
    return result


def has_moved(field: str, value: str, today: dict[str, str]) -> bool:
    """Returns whether a field that is gone has only moved deeper, as when a key has become a list or optional."""
    parent, _, name = field.rpartition(".")
    moved = (other for other in today if other.startswith(f"{parent}.") and other.endswith(f".{name}"))
    return field not in today and any(today.get(other) == value for other in [f"{field}.0", *moved])


def compare(source: Path, old: Path, new: Path) -> list[Difference]:
    differences = []
    for parser in PARSERS:
        inputs = inputs_of(source, old, parser)
        accepted = {text: values for text, values in zip(inputs, read_values(old, parser, inputs)) if values}
        print(f"{source.parent.name}: the {parser} parser accepts {len(accepted)} of {len(inputs)} inputs", flush=True)

        for (text, before), after in zip(accepted.items(), read_values(new, parser, list(accepted)), strict=True):
            if not after:
                differences.append(Difference(f"{parser} input {text!r}", "accepted", "rejected"))
            elif before != after:
                today = fields(after)
                for field, value in fields(before).items():
                    if today.get(field) != value and not has_moved(field, value, today):
                        differences.append(
                            Difference(f"{parser} value {field}", value, today.get(field, "missing"), text)
                        )
    return differences
