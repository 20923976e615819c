"""Generates a schedule from a seed: a program for each session, and an order of their steps.

Each seed uses only a few features. A fault that needs several steps of one feature is then far more likely than if
every schedule drew from all of them.
"""

import itertools
from collections.abc import Callable
from random import Random

from . import schema
from .script import GRID, MOVE_LEADERS, PAUSE, SESSIONS, Schedule, Step
from .statements import Sql, Statements

# The relative frequency of each feature.
_FEATURES = {
    "keys": 4,
    "row locks": 4,
    "cursors": 3,
    "savepoints": 3,
    "upserts": 2,
    "joins": 2,
    "inserts": 2,
    "procedures": 2,
    "table locks": 2,
    "ddl": 2,
    "advisory locks": 1,
}
_NESTING_MAX = 2

Action = Callable[[], Sql | list[Sql]]


def generate(seed: int) -> Schedule:
    return _Generator(Random(seed)).schedule()


def _steps(session: str, statements: list[Sql]) -> list[Step]:
    return [Step(session, sql.text, sql.is_unordered) for sql in statements]


def _ends_block(step: Step) -> bool:
    return step.sql in ("COMMIT", "ROLLBACK")


class _Generator:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._schema = schema.generate(random)
        self._setup = list(self._schema.setup)
        self._features = set(random.choices(list(_FEATURES), list(_FEATURES.values()), k=random.randint(2, 3)))
        self._has_repeatable_read = random.random() < 0.3
        # By design, a REPEATABLE READ reader takes no table lock in Quorate, and so neither waits nor blocks.
        self._statements = Statements(random, self._schema, spares_readers=self._has_repeatable_read)
        self._names = itertools.count(1)

    def schedule(self) -> Schedule:
        random, make = self._random, self._statements
        has_probes, has_writes = random.random() < 0.6, random.random() < 0.5
        *names, visitor = SESSIONS[: random.choice((3, 3, 4))]
        if not has_probes and not has_writes and random.random() < 0.5:
            names.append(visitor)
        steps = self._interleave([self._program(name) for name in names])
        # One more session changes rows that blocks have just read, and checks which rows they have locked.
        for _ in range(random.randint(1, 2) if has_writes else 0):
            write = self._choose([make.update, make.update, make.change_key, make.replace_row])
            self._insert_after_read(steps, _steps(visitor, write))
        for _ in range(random.randint(2, 4) if has_probes else 0):
            position = self._position_in_block(steps)
            steps[position:position] = _steps(visitor, [make.probe()])
        for _ in range(random.randint(1, 3) if random.random() < 0.25 else 0):
            self._insert_after_read(steps, [Step(GRID, self._table_move())])
        # Leader moves are rare, because each takes seconds.
        if random.random() < 0.05:
            position = self._position_in_block(steps)
            actions = (PAUSE, MOVE_LEADERS) if random.random() < 0.2 else (MOVE_LEADERS,)
            steps[position:position] = [Step(GRID, action) for action in actions]
        return Schedule(tuple(self._setup), tuple(steps))

    def _position(self, weights: list[int]) -> int:
        return self._random.choices(range(len(weights)), weights)[0]

    def _position_in_block(self, steps: list[Step]) -> int:
        """Prefers the end of a block, where it holds all of its locks."""
        return self._position([8 if _ends_block(step) else 1 for step in steps])

    def _insert_after_read(self, steps: list[Step], new: list[Step]) -> None:
        weights = [{"FETCH": 12, "SELECT": 4}.get(step.sql.split()[0], 1) for step in steps]
        position = self._position(weights) + 1
        steps[position:position] = new

    def _interleave(self, programs: list[list[Step]]) -> list[Step]:
        """Delays the ends of blocks, so that blocks overlap."""
        steps = []
        while programs := [program for program in programs if program]:
            weights = [1 if _ends_block(program[0]) else 5 for program in programs]
            program = self._random.choices(programs, weights)[0]
            for _ in range(min(self._random.randint(1, 3), len(program))):
                steps.append(program.pop(0))
                if program and _ends_block(program[0]):
                    break
        return steps

    def _table_move(self) -> str:
        random, table = self._random, self._statements.focus
        distributions = list(schema.DISTRIBUTIONS)
        if not self._schema.is_partitioned:
            distributions += [schema.BY_REFERENCE] * (table == "c")
        elif table == "t":
            table = random.choice(("t1", "t2"))
        return f"ALTER TABLE {table} {random.choice(distributions)}"

    def _program(self, session: str) -> list[Step]:
        statements = []
        for _ in range(self._random.randint(1, 2)):
            # The first session always has blocks, or there might be nothing to wait for.
            is_block = session == SESSIONS[0] or self._random.random() < 0.55
            statements += self._block() if is_block else self._autocommit()
        return _steps(session, statements)

    def _block(self) -> list[Sql]:
        begin = [Sql("BEGIN")]
        if self._has_repeatable_read and self._random.random() < 0.7:
            begin = [Sql("BEGIN ISOLATION LEVEL REPEATABLE READ")]
        # Quorate retries the first statement of a block by itself, so that later ones take other paths.
        if self._random.random() < 0.5:
            begin.append(self._statements.read())
        body = [sql for _ in range(self._random.randint(1, 3)) for sql in self._in_block(0)]
        if self._random.random() < 0.25:
            body.append(self._statements.read())
        return [*begin, *body, Sql("COMMIT" if self._random.random() < 0.85 else "ROLLBACK")]

    def _autocommit(self) -> list[Sql]:
        if "procedures" in self._features and self._random.random() < 0.8:
            return [self._procedure()]
        return self._choose(self._writes() + self._other_statements())

    def _in_block(self, depth: int) -> list[Sql]:
        constructs: dict[str, list[Action]] = {"table locks": [self._statements.lock_table] * 3}
        if depth < _NESTING_MAX:
            constructs["savepoints"] = [lambda: self._savepoint(self._in_block(depth + 1))] * 3
        # A cursor would not outlive a rollback to an enclosing savepoint.
        if depth == 0:
            constructs["cursors"] = [lambda: self._cursor(depth + 1)] * 3
        if "DEFERRABLE" in "".join(self._setup):
            constructs["inserts"] = [self._statements.set_constraints]
        return self._choose(self._writes() + self._other_statements() + self._enabled(constructs))

    def _writes(self) -> list[Action]:
        """The statements that a procedure can run too."""
        make = self._statements
        optional = self._enabled(
            {
                "keys": [make.change_key, make.change_key, make.delete, make.replace_row, make.replace_row],
                "upserts": [make.upsert, make.upsert, make.merge, make.delete],
                "joins": [make.joined_write, make.joined_write],
                "inserts": [make.insert, make.insert, make.delete],
                "procedures": [make.joined_write, make.merge],
            }
        )
        return [make.update, make.update, *optional]

    def _other_statements(self) -> list[Action]:
        make = self._statements
        return self._enabled(
            {
                "row locks": [make.lock_row, make.lock_row, make.lock_rows, make.lock_rows],
                "table locks": [make.lock_row, make.read],
                "upserts": [make.lock_row],
                "inserts": [make.insert, make.copy, make.copy, make.bulk_insert],
                "ddl": [make.ddl, make.ddl, make.read],
                "advisory locks": [make.advisory_lock, make.advisory_lock],
            }
        )

    def _enabled(self, actions: dict[str, list[Action]]) -> list[Action]:
        return [action for feature, group in actions.items() if feature in self._features for action in group]

    def _choose(self, actions: list[Action]) -> list[Sql]:
        made = self._random.choice(actions)()
        return made if isinstance(made, list) else [made]

    def _savepoint(self, body: list[Sql]) -> list[Sql]:
        name = f"s{next(self._names)}"
        end = self._random.choice(("ROLLBACK TO", "ROLLBACK TO", "ROLLBACK TO", "RELEASE"))
        return [Sql(f"SAVEPOINT {name}"), *body, Sql(f"{end} {name}")]

    def _cursor(self, depth: int) -> list[Sql]:
        name, table = f"r{next(self._names)}", self._statements.table(allows_view=False)
        statements = [Sql(f"DECLARE {name} CURSOR FOR {self._statements.cursor_query(table)}")]
        # PostgreSQL rejects CURRENT OF if the cursor's plan has pruned a partition.
        has_current_row = not (table == "t" and self._schema.is_partitioned)
        has_savepoints = self._random.random() < 0.4
        for _ in range(self._random.randint(1, 3)):
            body = self._in_block(depth) if self._random.random() < 0.3 else []
            if has_current_row and self._random.random() < 0.7:
                body.append(self._statements.write_current(table, name))
            statements += [Sql(f"FETCH {name}"), *(self._savepoint(body) if has_savepoints and body else body)]
        return statements

    def _procedure(self) -> Sql:
        """Counts as unordered, because it goes on beside the sessions that its COMMIT releases."""
        parts = []
        for _ in range(2):
            part = "".join(f"{sql.text}; " for sql in self._choose(self._writes()))
            if self._random.random() < 0.2:
                part = f"BEGIN {part}EXCEPTION WHEN integrity_constraint_violation THEN NULL; END; "
            parts.append(part)
        body = f"BEGIN {self._random.choice(('COMMIT; ', 'COMMIT; ', 'ROLLBACK; ', '')).join(parts)}END"
        if self._random.random() < 0.5:
            return Sql(f"DO '{body}'", True)
        name = f"p{next(self._names)}"
        self._setup.append(f"CREATE PROCEDURE {name}() LANGUAGE plpgsql AS '{body}'")
        return Sql(f"CALL {name}()", True)
