"""Decides which statements are out of scope: those that need C functions, rules, partitions, inheritance.

A statement is out of scope if it uses such a feature, or names an object that a statement out of scope has created or
changed, until that object is dropped. TRUNCATE is enough for a table that has no rule left and differs only in its
rows. The decision uses only the text and whether PostgreSQL accepted it, never Quorate's answer. A dependency that the
text does not show leaves the statement in scope.
"""

import re
from collections.abc import Iterator

from .lexer import tokens
from .script import Statement

# All patterns apply to tokens that are joined by single spaces.
_SCHEMA = r"(?:\w+ \. )?"
_NAME = rf"(?:if (?:not )?exists )?(?:only )?{_SCHEMA}(\w+)"
_ROUTINE = "function|procedure|routine|aggregate"
_CREATE = r"create (?:or replace )?(?:(?:global|local|temp|temporary|unlogged|recursive|materialized|unique) )*"
_C_FUNCTION = "a C function"
# Only a one-word string can name a language.
_LONG_STRING = re.compile(r"\$\w*\$|e?'(?!\w+'$)")
_FEATURES = {
    _C_FUNCTION: rf"{_CREATE}(?:{_ROUTINE}) .* language '?(?:c|internal)\b",
    "a rule": r"(?:create (?:or replace )?|alter |drop |comment on |alter table .* (?:en|dis)able (?:\w+ )?)rule ",
    "partitions": (
        rf"{_CREATE}table (?:{_NAME} partition of |.* partition by (?:range|list|hash) \()"
        r"|alter (?:table|index) .* (?:at|de)tach partition "
    ),
    "inheritance": rf"{_CREATE}table .* inherits \(|alter table {_NAME} (?:no )?inherit ",
}

# Relations are recognized by their position, because columns and aliases often have the same short names.
_ITEM = rf"(?:only )?{_SCHEMA}\w+(?: \*| (?:as )?\w+(?= ,))?"
_LIST = rf"(?:if (?:not )?exists )?({_ITEM}(?: , {_ITEM})*)"
_BEFORE_RELATION = (
    r"from|join|into|update|using|table|view|index|truncate|copy|lock|analyze|vacuum|references|like|setof|returns"
    r"|inherits \(|inherit|partition of|tach partition|concurrently|execute|deallocate|close|current of"
)
_RELATIONS = re.compile(rf"(?=\b(?:at|de)?(?:{_BEFORE_RELATION}) {_LIST})")
_PARENTS = re.compile(rf"(?:inherits \(|(?<!no) inherit|attach partition) {_LIST}")
_OWNING_TABLE = re.compile(
    rf"(?:{_CREATE}|alter |drop |comment on )(?:constraint )?"
    rf"(?:rule \S+ as on \w+ to|(?:rule|trigger|policy|index)\b.*? on) {_NAME}"
)
_GRANTED = re.compile(rf"(?:grant|revoke) .*? on {_LIST}")
_CALLS = re.compile(rf"(\w+) \(|(?:{_ROUTINE}) {_NAME}")
_CTES = re.compile(r"(?:with|recursive|,) (\w+) (?:\( [\w ,]+ \) )?as (?:not )?(?:materialized )?\(")
_CREATED = re.compile(rf"(?:{_CREATE}(?:({_ROUTINE})|table|view|index(?! on ))|prepare|declare) {_NAME}")
_CHANGED = re.compile(
    r"(?:^alter (?:table|view)|^truncate(?: table)?|^copy(?=.* from stdin)|(?:insert|merge) into|delete from"
    rf"|\bupdate(?= (?:\S+ ){{1,6}}set )) {_NAME}"
)
_RENAMED = re.compile(rf"alter (?:table|view|index) {_NAME} rename to (\w+)")
_RULE = re.compile(rf"(create|drop) (?:or replace )?rule (?:if exists )?(\S+) (?:as on \w+ to|on) {_NAME}")
_TRUNCATED = re.compile(rf"truncate (?:table )?{_LIST}")
_DROPPED = re.compile(rf"drop (?:materialized )?(?:({_ROUTINE})|table|view|index) {_LIST}")


class Scope:
    """Follows the statements of one file, in order."""

    def __init__(self) -> None:
        # The feature that each object depends on. The name of a routine ends in "()".
        self._features: dict[str, str] = {}
        # For the objects that depend on it by definition, and not only by their rows: their rules, or else "".
        self._definitions: dict[str, set[str]] = {}

    def exclusion(self, statement: Statement, *, succeeded: bool) -> str:
        """Why the statement is out of scope, or an empty string. `succeeded` tells whether PostgreSQL accepted it."""
        text = " ".join("''" if _LONG_STRING.match(word) else word for word in statement.tokens)
        created = {f"{match[2]}()" if match[1] else match[2] for match in [_CREATED.match(text)] if match}
        if succeeded and " if not exists " not in text and not text.startswith("create or replace"):
            # The name was free, so its previous owner is gone: by CASCADE, by rollback, or with its session.
            self._forget(created)
        if succeeded and (truncated := _TRUNCATED.match(text)):
            self._forget(_names(truncated[1]) - {name for name, causes in self._definitions.items() if causes})

        feature = reason = next((name for name, pattern in _FEATURES.items() if re.match(pattern, text)), "")
        if not feature and (named := sorted(_named_objects(statement) & self._features.keys())):
            feature = self._features[named[0]]
            reason = f"{feature}, through {named[0]}"

        # The files' C library is not built, so PostgreSQL cannot create these functions either.
        if feature and (succeeded or reason == _C_FUNCTION):
            self._record(text, created | _changed_objects(text), feature)
        if succeeded and (dropped := _DROPPED.match(text)):
            self._forget({f"{name}()" if dropped[1] else name for name in _names(dropped[2])})
        if succeeded and feature and (renamed := _RENAMED.match(text)):
            self._forget({renamed[1]})
            self._record(text, {renamed[2]}, feature)
        return reason

    def _record(self, text: str, names: set[str], feature: str) -> None:
        rule = _RULE.match(text)
        for name in names:
            self._features[name] = feature
            causes = self._definitions.setdefault(name, set())
            if rule and rule[1] == "drop":
                causes.discard(rule[2])
            elif text.startswith(("create", "alter")):
                causes.add(rule[2] if rule else "")

    def _forget(self, names: set[str]) -> None:
        for name in names:
            self._features.pop(name, None)
            self._definitions.pop(name, None)


def _names(items: str) -> set[str]:
    return {match[1] for item in items.split(" , ") if (match := re.match(_NAME, item))}


def _expand(words: list[str]) -> Iterator[str]:
    """Opens dollar-quoted bodies, turns 'name'::regclass into TABLE name, and empties other strings."""
    for index, word in enumerate(words):
        if body := re.fullmatch(r"(?s)(\$\w*\$)(.*)\1", word):
            yield from _expand(list(tokens(body[2])))
        elif word.startswith("'") and words[index + 1 : index + 3] == ["::", "regclass"]:
            yield from ("table", *tokens(word.strip("'")))
        else:
            yield "''" if word.endswith("'") else word


def _named_objects(statement: Statement) -> set[str]:
    text = " ".join(_expand(statement.tokens))
    lists = _RELATIONS.findall(text) + [match[1] for it in (_OWNING_TABLE, _GRANTED) if (match := it.match(text))]
    relations = {name for items in lists for name in _names(items)} - set(_CTES.findall(text))
    return relations | {f"{called or named}()" for called, named in _CALLS.findall(text)}


def _changed_objects(text: str) -> set[str]:
    """The existing relations whose definition or rows a statement changes."""
    if owner := _OWNING_TABLE.match(text):
        return {owner[1]}
    parents = {name for items in _PARENTS.findall(text) for name in _names(items)}
    # A definition does not run the statements that it contains.
    return parents if text.startswith(("create", "prepare")) else parents | set(_CHANGED.findall(text))
