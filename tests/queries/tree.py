"""Statements as trees of text, which can be rendered for either set of tables, and shrunk.

Each node lists simpler replacements for itself. A replacement may make the statement invalid, but must never make its
answer depend on the plan.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Union

Part = Union[str, "Sql", "TableName", "Parameter", "Ordered", "Setup"]


@dataclass(frozen=True)
class TableName:
    name: str


@dataclass(frozen=True)
class Parameter:
    """`values` has one value for each of two executions of the prepared statement. OID 0 leaves the type open."""

    oid: int
    values: tuple[str | None, str | None]


@dataclass(frozen=True)
class Ordered:
    """Marks the ORDER BY that puts the statement's result into a total order."""


@dataclass(frozen=True)
class Setup:
    """Marks the end of a statement that runs first, in a block that is rolled back. It has no parameters."""


@dataclass(frozen=True)
class Sql:
    parts: tuple[Part, ...]
    simpler: tuple[Part, ...] = ()


def sql(*parts: Part, simpler: Iterable[Part] = ()) -> Sql:
    return Sql(parts, tuple(simpler))


def optional(*parts: Part) -> Sql:
    return Sql(parts, ("",))


def joined(separator: str, parts: Iterable[Part]) -> Sql:
    return Sql(tuple(it for part in parts for it in (separator, part))[1:])


@dataclass
class Rendered:
    text: str = ""
    parameters: list[Parameter] = field(default_factory=list)
    ordered: bool = False
    setup: list[str] = field(default_factory=list)


def render(tree: Part, variant: str) -> Rendered:
    rendered = Rendered()

    def visit(part: Part) -> str:
        if isinstance(part, str):
            return part
        if isinstance(part, Sql):
            return "".join(map(visit, part.parts))
        if isinstance(part, TableName):
            return f"{variant}_{part.name}"
        if isinstance(part, Parameter):
            rendered.parameters.append(part)
            return f"${len(rendered.parameters)}"
        if isinstance(part, Setup):
            return "\0"
        rendered.ordered = True
        return ""

    *rendered.setup, rendered.text = visit(tree).split("\0")
    return rendered


def _simplifications(tree: Part) -> Iterator[Part]:
    """Every tree that differs from this one by a single replacement."""
    if isinstance(tree, Sql):
        yield from tree.simpler
        for index, part in enumerate(tree.parts):
            for replacement in _simplifications(part):
                yield Sql((*tree.parts[:index], replacement, *tree.parts[index + 1 :]), tree.simpler)


def shrink(tree: Part, fails: Callable[[Part], bool], attempts: int) -> Part:
    """Returns the simplest tree that still fails, among those found with `attempts` calls of `fails`."""

    def whole_text(candidate: Part) -> str:
        rendered = render(candidate, "")
        return ";".join([*rendered.setup, rendered.text])

    tried = {whole_text(tree)}
    while True:
        candidates = {whole_text(it): it for it in _simplifications(tree)}
        for text in sorted(candidates.keys() - tried, key=lambda text: (len(text), text)):
            if len(tried) > attempts:
                return tree
            tried.add(text)
            if fails(candidates[text]):
                tree = candidates[text]
                break
        else:
            return tree
