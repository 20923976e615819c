"""Just enough of PostgreSQL's lexical rules to find the ends of statements and the clauses of a query."""

import re
from collections.abc import Iterator

_TOKEN = r"""
    \s+ | --[^\n]*
  | [eE]'(?:[^'\\]|\\.|'')*'
  | [uU]&'(?:[^']|'')*'
  | {string}
  | "(?:[^"]|"")*"
  | (?P<tag>\$(?:[^\W\d]\w*)?\$) .*? (?P=tag)
  | \w[\w$]*
  | :: | \\; | /\* | .
"""
_STANDARD = re.compile(_TOKEN.format(string=r"'(?:[^']|'')*'"), re.VERBOSE | re.DOTALL)
_ESCAPING = re.compile(_TOKEN.format(string=r"'(?:[^'\\]|\\.|'')*'"), re.VERBOSE | re.DOTALL)
_COMMENT_MARK = re.compile(r"/\*|\*/")


def token_at(text: str, start: int, *, standard_strings: bool = True) -> str:
    """The token, comment or white space that begins at `start`."""
    match = (_STANDARD if standard_strings else _ESCAPING).match(text, start)
    assert match, "any character is a token"
    if match[0] != "/*":
        return match[0]
    depth = 0
    for mark in _COMMENT_MARK.finditer(text, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return text[start : mark.end()]
    return text[start:]


def is_blank(token: str) -> bool:
    return token.isspace() or token.startswith(("--", "/*"))


def tokens(sql: str) -> Iterator[str]:
    """The tokens in lower case, without comments and white space."""
    position = 0
    while position < len(sql):
        token = token_at(sql, position)
        position += len(token)
        if not is_blank(token):
            yield token.lower()
