"""Decides from a statement's text which parts of its answer SQL determines."""

import re
from collections.abc import Iterator, Sequence

from .script import Statement

# Values that depend on the clock, on chance, or on the server's identity and storage.
_VOLATILE = re.compile(
    r"""
      now | (clock|statement|transaction)_timestamp | timeofday | current_(date|time|timestamp) | localtime(stamp)?
    | '\s*(now|today|tomorrow|yesterday)\b.*' | random | gen_random_uuid | version | pg_backend_pid
    | ctid | xmin | xmax | cmin | cmax | relfilenode | pg_\w+_size
    """,
    re.VERBOSE,
)
_AFTER_ORDER_BY = {"limit", "offset", "fetch", "for", ";"}
_AFTER_SELECT_LIST = {"from", "union", "intersect", "except", "order", "where", "group"}
_DIRECTION = {"asc", "desc", "nulls", "using"}


def is_plan(statement: Statement) -> bool:
    """Whether the statement shows a query plan. The two servers are not meant to agree on plans."""
    return any(word.startswith("explain") for word in statement.tokens[:4])


def has_determined_values(statement: Statement) -> bool:
    """If not, only the columns and the number of rows are compared."""
    outer = [word for word, depth in _with_depth(statement.tokens) if depth == 0]
    picks_any_rows = ("limit" in outer or "offset" in outer) and "order" not in outer
    return not picks_any_rows and not any(map(_VOLATILE.fullmatch, statement.tokens))


def sort_columns(statement: Statement, names: Sequence[str]) -> list[int]:
    """The output columns whose sequence of values the outermost ORDER BY determines.

    Rows with equal sort keys may come in any order, so these are only the keys. If a key is not an output column,
    ties cannot be recognized and all columns are returned.
    """
    words = statement.tokens
    everything = list(range(len(names)))
    if words[:2] == ["copy", "("]:
        return [0] if "order" in words else []
    order_by = _clause(words, "order", _AFTER_ORDER_BY)[1:]
    if not order_by:
        return []
    selected = _split_list(_clause(words, "select", _AFTER_SELECT_LIST))
    columns = []
    for item in _split_list(order_by):
        key = item[: next((index for index, word in enumerate(item) if word in _DIRECTION), len(item))]
        if len(key) == 1 and key[0].isdigit() and int(key[0]) - 1 in everything:
            columns.append(int(key[0]) - 1)
        elif len(key) == 1 and names.count(key[0]) == 1:
            columns.append(names.index(key[0]))
        elif key in selected and len(selected) == len(names):
            columns.append(selected.index(key))
        elif len(key) == 3 and key[1] == "." and names.count(key[2]) == 1 and any("*" in it for it in selected):
            columns.append(names.index(key[2]))
        else:
            return everything
    return columns


def _with_depth(words: Sequence[str]) -> Iterator[tuple[str, int]]:
    depth = 0
    for word in words:
        depth -= word in (")", "]")
        yield word, depth
        depth += word in ("(", "[")


def _clause(words: Sequence[str], opening: str, closing: set[str]) -> list[str]:
    """The tokens between the first `opening` and the next of `closing`, both outside parentheses."""
    clause: list[str] | None = None
    for word, depth in _with_depth(words):
        if clause is None:
            clause = [] if depth == 0 and word == opening else None
        elif depth == 0 and word in closing:
            break
        else:
            clause.append(word)
    return clause or []


def _split_list(words: Sequence[str]) -> list[list[str]]:
    items: list[list[str]] = [[]]
    for word, depth in _with_depth(words):
        if depth == 0 and word == ",":
            items.append([])
        else:
            items[-1].append(word)
    return items
