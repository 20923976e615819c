"""The assertions and paths that the cluster tests share."""

import time
from collections.abc import Callable
from pathlib import Path

from harness.process import HarnessError

PACKAGING = Path(__file__).parents[2] / "packaging"
CHART = PACKAGING / "helm/quorate"
MANIFEST = PACKAGING / "kubernetes.yaml"
SECRET = "--set=certificates.secret=quorate-certificates"
DEADLINE_SECONDS = 300


def example(page: str, language: str, part: str) -> str:
    """The code block of a page of the manual that contains `part`."""
    blocks = (PACKAGING.parent / "docs" / page).read_text().split(f"```{language}\n")[1:]
    return next(code for block in blocks if part in (code := block.split("```")[0]))


def until(subject: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise HarnessError(f"not within {DEADLINE_SECONDS} s: {subject}")
        time.sleep(0.2)


def expect(holds: object, subject: str) -> None:
    if not holds:
        raise HarnessError(f"expected: {subject}")


def expect_refusal(action: Callable[[], object], reason: str) -> None:
    try:
        action()
    except HarnessError as error:
        expect(reason in str(error), f"a refusal with '{reason}', not: {error}")
    else:
        raise HarnessError(f"expected: a refusal with '{reason}'")
