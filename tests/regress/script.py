r"""Splits a psql script into the statements that psql would send.

Variables (\set, \getenv) are substituted. COPY from a data file and \copy become COPY through the client. COPY to a
file or with a program is dropped, and so are commands that only display something. \gexec sends its query but does not
run the result. Any other meta-command is an error, so that a script is never misread silently.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from harness.process import HarnessError

from .lexer import is_blank, token_at, tokens

_DISPLAY_COMMAND = re.compile(r"d\w*\+?|s[fv]\+?|pset|echo|[atxz]")
_VARIABLE = re.compile(r""":(['"]?)(\w+)\1""")
_ARGUMENT = re.compile(r"'(?:[^']|'')*'|\S+")
_ROUTINE = re.compile(r"create (or replace )?(function|procedure)\b")
_COPY_FILE = re.compile(r"(?is)^(copy\s[^']*?\b(from|to)\s+)(program\s+)?'([^']*)'")
_COPY_END = re.compile(r"(?m)^\\\.$\n?")
_SQL_LINE = re.compile(r"(?im)^(--|(copy|select|create|insert|alter|drop|begin|commit|rollback|truncate)\b.*;)")


@dataclass(frozen=True)
class Statement:
    line: int
    sql: str
    copy_data: tuple[str, ...] = ()
    """The input of each COPY FROM STDIN in `sql`."""
    reconnect: bool = False
    """Whether the statement runs in a new session."""

    @cached_property
    def tokens(self) -> list[str]:
        return list(tokens(self.sql))


def split(text: str, environment: Mapping[str, str] | None = None) -> list[Statement]:
    r"""`environment` holds the values for \getenv."""
    return _Splitter(text, environment or {}).split()


class _Splitter:
    def __init__(self, text: str, environment: Mapping[str, str]) -> None:
        self.text = text
        self.position = 0
        self.line = 1
        self.environment = environment
        self.variables: dict[str, str] = {}
        self.standard_strings = True
        self.reconnect = False
        self.statements: list[Statement] = []
        self.begin_statement()

    def begin_statement(self) -> None:
        self.parts: list[str] = []
        self.words: list[str] = []
        self.first_line = 0
        self.parentheses = 0
        self.blocks = 0

    def take(self, length: int) -> str:
        taken = self.text[self.position : self.position + length]
        self.position += length
        self.line += taken.count("\n")
        return taken

    def take_line(self) -> str:
        """The rest of the line, without its line end."""
        end = self.text.find("\n", self.position)
        return self.take((len(self.text) if end < 0 else end) - self.position)

    def split(self) -> list[Statement]:
        while self.position < len(self.text):
            token = token_at(self.text, self.position, standard_strings=self.standard_strings)
            if token == ":" and self.substitute_variable():
                continue
            if token == "\\":
                self.meta_command(self.take_line())
            elif token == ";" and not self.parentheses and not self.blocks:
                self.take(1)
                self.end_statement()
            else:
                self.append(";" if token == "\\;" else token)
                self.take(len(token))
        self.end_statement()
        return self.statements

    def append(self, token: str) -> None:
        if is_blank(token):
            if self.parts:
                self.parts.append(token)
            return
        self.first_line = self.first_line or self.line
        self.parts.append(token)
        word = token.lower()
        self.words.append(word)
        if word == "(":
            self.parentheses += 1
        elif word == ")":
            self.parentheses = max(self.parentheses - 1, 0)
        elif word in ("begin", "case", "end") and _ROUTINE.match(" ".join(self.words[:4])):
            # A BEGIN ATOMIC body contains semicolons, and CASE also closes with END.
            self.blocks = max(self.blocks + (-1 if word == "end" else 1), 0)

    def substitute_variable(self) -> bool:
        """Replaces a reference to a defined variable in the input, which is then scanned like any other text."""
        match = _VARIABLE.match(self.text, self.position)
        if not match or match[2] not in self.variables:
            return False
        quote, value = match[1], self.variables[match[2]]
        if quote:
            value = quote + value.replace(quote, quote * 2) + quote
        self.text = self.text[: self.position] + value + self.text[match.end() :]
        return True

    def meta_command(self, line: str) -> None:
        name, _, rest = line[1:].partition(" ")
        arguments = _ARGUMENT.findall(rest)
        if name == "set":
            self.variables[arguments[0]] = "".join(map(self.evaluate, arguments[1:]))
        elif name == "getenv":
            self.variables[arguments[0]] = self.environment.get(arguments[1], "")
        elif name == "c" and arguments in ([], ["-"]):
            self.reconnect = True
        elif name in ("g", "gexec") and not arguments:
            self.end_statement()
        elif name == "copy":
            self.append(f"COPY {rest.rstrip('; ')}")
            self.end_statement()
        elif name != "." and not _DISPLAY_COMMAND.fullmatch(name):
            raise HarnessError(f"line {self.line}: the meta-command \\{name} is not supported")

    def evaluate(self, argument: str) -> str:
        if argument.startswith("'"):
            return argument[1:-1].replace("''", "'")
        if argument.startswith(":"):
            return self.variables.get(argument[1:], argument)
        return argument

    def end_statement(self) -> None:
        sql = "".join(self.parts).rstrip()
        words = " ".join(tokens(sql))
        if file := _COPY_FILE.match(sql):
            if file[2].lower() == "to" or file[3]:
                self.begin_statement()
                return
            sql, data = f"{file[1]}STDIN{sql[file.end() :]}", [Path(file[4]).read_text(encoding="utf-8")]
        else:
            data = self.take_copy_data(len(re.findall(r"\bcopy\b[^;]* from std(?:in|out)\b", words)))
        if setting := re.fullmatch(r"(?:re)?set standard_conforming_strings(?: (?:to|=) (\w+))?", words):
            self.standard_strings = setting[1] != "off"
        if sql:
            self.statements.append(Statement(self.first_line, sql, tuple(data), self.reconnect))
            self.reconnect = False
        self.begin_statement()

    def take_copy_data(self, copies: int) -> list[str]:
        """psql reads data only if the server asks for it, so a COPY that is meant to fail is followed by SQL."""
        blocks: list[str] = []
        for _ in range(copies):
            line_end = self.text.find("\n", self.position)
            end = _COPY_END.search(self.text, line_end) if line_end >= 0 else None
            if not end or _SQL_LINE.search(self.text, line_end, end.start()):
                break
            blocks.append(self.text[line_end + 1 : end.start()])
            self.take(end.start() + 2 - self.position)
        return blocks
