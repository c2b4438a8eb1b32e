"""Collects the commands and the configuration texts from the source tree of a release."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

PROGRAM = re.compile(r"ctool|halo|coordinatool(-(agent|client|mover|observer|policy|web))?")
MAX_TEXT_BYTES = 40_000

# A comment, a character, a raw string or a string. The first two are matched only because they can contain quotes.
RUST_TOKEN = re.compile(r'''//[^\n]*|'(?:\\.|[^\\'])'|\bb?r(#*)"(.*?)"\1|"((?:\\.|[^\\"])*)"''', re.DOTALL)
RUST_ESCAPE = re.compile(r"\\(\n\s*|x[0-9a-f]{2}|u\{[0-9a-f]+\}|.)", re.IGNORECASE)
ROFF_ESCAPES = {r"\-": "-", r"\(aq": "'", r"\(dq": '"', r"\&": "", r"\fB": "", r"\fI": "", r"\fR": "", r"\e": "\\"}


def read(path: Path) -> str:
    return path.read_text(errors="replace")


def files(source: Path, pattern: str) -> list[Path]:
    return sorted(path for path in source.glob(pattern) if path.is_file())


def unescape(match: re.Match[str]) -> str:
    escape = match[1]
    if escape[0] == "\n":
        return ""
    if len(escape) > 1:
        return chr(int(escape[1:].strip("{}"), 16))
    return {"n": "\n", "r": "\r", "t": "\t", "0": "\0"}.get(escape, escape)


def test_strings(source: Path, path_pattern: str) -> set[str]:
    """Returns the string literals of the tests in the Rust files whose path matches."""
    strings = set()
    for path in files(source, "**/*.rs"):
        name = str(path.relative_to(source))
        if not re.search(path_pattern, name):
            continue

        code = read(path) if "test" in name else read(path).partition("#[cfg(test)]")[2]
        for token in RUST_TOKEN.finditer(code):
            text = token[2] or RUST_ESCAPE.sub(unescape, token[3] or "")
            # The second form is what `format!` makes of the literal.
            strings |= {text, text.replace("{{", "{").replace("}}", "}")}
    return strings


def manual_blocks(source: Path) -> Iterator[str]:
    """Returns the code blocks of the manual and of the man pages."""
    for page in files(source, "*.md") + files(source, "docs/**/*.md"):
        for indent, block in re.findall(r"^( *)```[^\n]*\n(.*?)^ *```", read(page), re.DOTALL | re.MULTILINE):
            yield re.sub(f"^{indent}", "", block, flags=re.MULTILINE)

    for page in files(source, "**/*.[1578]"):
        for block in re.findall(r"^\.(?:nf|EX)\n(.*?)^\.(?:fi|EE)", read(page), re.DOTALL | re.MULTILINE):
            for escape, character in ROFF_ESCAPES.items():
                block = block.replace(escape, character)
            yield block


def configurations(source: Path) -> set[str]:
    """Returns the shipped configuration files, the code blocks of the manual, and the fuzz corpus of configurations."""
    corpus = [path for name in ("*_config", "policy_*", "s3_text") for path in files(source, f"fuzz/corpus/{name}/*")]
    shipped = files(source, "conf/**/*") + files(source, "tests/**/*.yaml") + files(source, "tests/**/*.conf")
    texts = {read(path) for path in shipped + corpus if path.stat().st_size < MAX_TEXT_BYTES}
    return texts | set(manual_blocks(source))


def commands(source: Path) -> list[list[str]]:
    """Returns the distinct commands in the manual that run one of our programs, without redirections."""
    lines = [line for block in manual_blocks(source) for line in block.replace("\\\n", " ").splitlines()]
    for page in files(source, "*.md") + files(source, "docs/**/*.md"):
        lines += re.findall(r"`([^`\n]+ [^`\n]+)`", read(page))

    found: dict[str, list[str]] = {}
    for line in lines:
        for step in re.split(r" \| | && |; |\$\(", re.sub(r"^\s*[#$] ", "", line)):
            try:
                words = shlex.split(re.split(r" \d?[<>]", step)[0], comments=True)
            except ValueError:
                continue
            if len(words) > 1 and PROGRAM.fullmatch(words[0]):
                found[shlex.join(words)] = words
    return list(found.values())
