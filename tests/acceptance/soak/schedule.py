"""Derives the faults of a round from the seed. It performs no I/O."""

import random
from dataclasses import dataclass
from enum import Enum

from model import ARCHIVED_AREAS

GAP_SECONDS = (5, 35)
# The short faults end before a failover, the long ones after it.
DURATION_SECONDS = (5, 70)
ARCHIVE = "the archive"


class Kind(Enum):
    CRASH = "crash"
    REBOOT = "reboot"
    FREEZE = "freeze"
    NETWORK = "lost network"
    HUNG_ARCHIVE = "hung archive"
    FULL_ARCHIVE = "full archive"
    REDIS = "lost redis master"
    POWER_CUT = "power cut"
    UPGRADE = "upgrade"
    COPY_BACK = "backup and copy-back"


@dataclass(frozen=True)
class Roles:
    servers: list[str]
    managers: list[str]
    hsm: list[str]
    movers: list[str]
    policy: list[str]
    web: list[str]
    redis: list[str]
    users: list[str]

    def site_hosts(self) -> list[str]:
        return sorted({*self.servers, *self.managers, *self.redis, *self.web, *self.hsm_hosts()})

    def hsm_hosts(self) -> list[str]:
        return sorted({*self.hsm, *self.movers, *self.policy})

    def all_hosts(self) -> list[str]:
        return sorted({*self.site_hosts(), *self.users})


@dataclass(frozen=True)
class Fault:
    kind: Kind
    # Hosts, the archive or an area. A fault waits until no other fault has one of its subjects.
    subjects: tuple[str, ...]
    # The seconds since the start of the previous fault.
    gap: int
    duration: int

    def __str__(self) -> str:
        return f"{self.kind.value} ({self.subjects[0]})" if len(self.subjects) == 1 else self.kind.value


def plan_round(seed: int, number: int, roles: Roles) -> list[Fault]:
    """Returns at least one fault of each kind. They do not depend on which commands the site has given."""
    dice = random.Random(f"{seed} round {number}")
    everything = roles.all_hosts()

    # Most hosts of a site are servers, so the other roles get their own share.
    groups = [
        (Kind.CRASH, [roles.servers, roles.hsm, roles.movers, roles.policy, everything]),
        (Kind.REBOOT, [roles.servers, everything]),
        (Kind.FREEZE, [roles.servers, roles.hsm_hosts()]),
        (Kind.NETWORK, [roles.servers, roles.hsm_hosts(), everything]),
    ]
    deck = [(kind, [dice.choice(hosts)]) for kind, choices in groups for hosts in choices]
    deck += [(Kind.HUNG_ARCHIVE, [ARCHIVE]), (Kind.FULL_ARCHIVE, [ARCHIVE]), (Kind.REDIS, roles.redis)]
    deck += [(Kind.POWER_CUT, dice.sample(everything, len(everything))), (Kind.UPGRADE, roles.site_hosts())]
    deck += [(Kind.COPY_BACK, [area.value]) for area in ARCHIVED_AREAS]

    dice.shuffle(deck)
    return [
        Fault(kind, tuple(subjects), dice.randint(*GAP_SECONDS), dice.randint(*DURATION_SECONDS))
        for kind, subjects in deck
    ]
