"""The parser of PostgreSQL's isolation specs: sessions, their steps, and the orders in which to run the steps."""

import random
import re
from dataclasses import dataclass, field

from harness.process import HarnessError

# Comments, and the markers in parentheses that only stabilize the output of PostgreSQL's own tester, are skipped.
_TOKEN = re.compile(r'#[^\n]*|\([^)]*\)|(\{[^}]*\}|"[^"]*"|\w+)')
_OTHER_LEVEL = re.compile(r"serializable|repeatable\s+read", re.IGNORECASE)
# Draws of a random order for each permutation that is wanted. Small specs have fewer orders than that.
_DRAWS = 20

Permutation = tuple[str, ...]


@dataclass
class SpecSession:
    setup: list[str] = field(default_factory=list)
    steps: dict[str, str] = field(default_factory=dict)
    teardown: list[str] = field(default_factory=list)


@dataclass
class Spec:
    control: SpecSession
    """The setup and teardown around each permutation."""
    sessions: list[SpecSession]
    listed: list[Permutation]
    """If empty, every interleaving of the sessions is a permutation."""

    def step(self, name: str) -> tuple[int, str]:
        """The position of a step's session, and its SQL."""
        return next((at, it.steps[name]) for at, it in enumerate(self.sessions) if name in it.steps)

    def permutations(self, limit: int) -> list[Permutation]:
        """At most `limit` of those that run at READ COMMITTED. The sample is the same in every run."""
        rng = random.Random(0)
        orders = self.listed or sorted({self._interleaving(rng) for _ in range(_DRAWS * limit)})
        setups = [sql for session in self.sessions for sql in session.setup]
        orders = [it for it in orders if not _OTHER_LEVEL.search(" ".join(setups + [self.step(n)[1] for n in it]))]
        return orders if len(orders) <= limit else rng.sample(orders, limit)

    def _interleaving(self, rng: random.Random) -> Permutation:
        turns = [steps for session in self.sessions for steps in [iter(session.steps)] * len(session.steps)]
        rng.shuffle(turns)
        return tuple(next(steps) for steps in turns)


def parse(text: str) -> Spec:
    tokens = iter(token for token in _TOKEN.findall(text) if token)
    control = current = SpecSession()
    sessions: list[SpecSession] = []
    listed: list[list[str]] = []
    for token in tokens:
        if token == "permutation":
            listed.append([])
        elif listed:
            listed[-1].append(token.strip('"'))
        elif token == "session":
            next(tokens)
            sessions.append(current := SpecSession())
        elif token == "step":
            name = next(tokens).strip('"')
            current.steps[name] = next(tokens)[1:-1]
        elif token in ("setup", "teardown"):
            (current.setup if token == "setup" else current.teardown).append(next(tokens)[1:-1])
        else:
            raise HarnessError(f"unexpected {token!r} in a spec")
    return Spec(control, sessions, [tuple(names) for names in listed])
