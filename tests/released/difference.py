"""A difference between a release and today's version, and the list of those that are no break."""

import re
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True)
class Difference:
    subject: str
    before: str
    after: str
    example: str = field(default="", compare=False)

    def __str__(self) -> str:
        return f"{self.subject}: {self.before} -> {self.after}"


def permitted_patterns() -> list[re.Pattern[str]]:
    """Returns the patterns in the file `permitted`. Each matches `COMMIT DIFFERENCE`."""
    lines = Path(__file__).with_name("permitted").read_text().splitlines()
    return [re.compile(line) for line in lines if line and not line.startswith("#")]
