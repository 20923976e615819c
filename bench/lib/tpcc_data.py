"""The TPC-C tables, their initial rows (clause 4.3 of the specification) and consistency conditions (clause 3.3.2).

In SQL texts, `@` stands for the prefix of the table names.
"""

import random
import string
from collections.abc import Iterator
from dataclasses import dataclass

from peers import Connection

DISTRICTS = 10
_ADDRESS = "{0}street_1 varchar(20), {0}street_2 varchar(20), {0}city varchar(20), {0}state char(2), {0}zip char(9)"
# For each table: its columns, and its natural distribution in a grid.
_TABLES = {
    "warehouse": (
        f"w_id int PRIMARY KEY, w_name varchar(10), {_ADDRESS.format('w_')}, w_tax numeric(4,4), w_ytd numeric(12,2)",
        "DISTRIBUTE BY HASH (w_id)",
    ),
    "district": (
        f"""d_w_id int, d_id int, d_name varchar(10), {_ADDRESS.format("d_")}, d_tax numeric(4,4), d_ytd numeric(12,2),
        d_next_o_id int, PRIMARY KEY (d_w_id, d_id)""",
        "DISTRIBUTE BY HASH (d_w_id)",
    ),
    "customer": (
        f"""c_w_id int, c_d_id int, c_id int, c_first varchar(16), c_middle char(2), c_last varchar(16),
        {_ADDRESS.format("c_")}, c_phone char(16), c_since timestamp, c_credit char(2), c_credit_lim numeric(12,2),
        c_discount numeric(4,4), c_balance numeric(12,2), c_ytd_payment numeric(12,2), c_payment_cnt int,
        c_delivery_cnt int, c_data varchar(500), PRIMARY KEY (c_w_id, c_d_id, c_id)""",
        "DISTRIBUTE BY HASH (c_w_id)",
    ),
    "history": (
        """h_c_w_id int, h_c_d_id int, h_c_id int, h_w_id int, h_d_id int, h_date timestamp, h_amount numeric(6,2),
        h_data varchar(24)""",
        "",
    ),
    "orders": (
        """o_w_id int, o_d_id int, o_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int,
        o_all_local int, PRIMARY KEY (o_w_id, o_d_id, o_id)""",
        "DISTRIBUTE BY HASH (o_w_id)",
    ),
    "new_order": (
        "no_w_id int, no_d_id int, no_o_id int, PRIMARY KEY (no_w_id, no_d_id, no_o_id)",
        "DISTRIBUTE BY HASH (no_w_id)",
    ),
    "order_line": (
        """ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int, ol_supply_w_id int,
        ol_delivery_d timestamp, ol_quantity int, ol_amount numeric(6,2), ol_dist_info char(24),
        PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number)""",
        "DISTRIBUTE BY HASH (ol_w_id)",
    ),
    "item": (
        "i_id int PRIMARY KEY, i_im_id int, i_name varchar(24), i_price numeric(5,2), i_data varchar(50)",
        "DUPLICATE",
    ),
    "stock": (
        f"""s_w_id int, s_i_id int, s_quantity int, {", ".join(f"s_dist_{n:02} char(24)" for n in range(1, 11))},
        s_ytd int, s_order_cnt int, s_remote_cnt int, s_data varchar(50), PRIMARY KEY (s_w_id, s_i_id)""",
        "DISTRIBUTE BY HASH (s_w_id)",
    ),
}
_INDEXES = ("@customer (c_w_id, c_d_id, c_last, c_first)", "@orders (o_w_id, o_d_id, o_c_id, o_id)")
_SYLLABLES = ("BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING")
_LOADED_AT = "2026-01-01 00:00:00"
_NULL = r"\N"
_ROWS_PER_COPY = 10_000
# The constants C of NURand for last names. Clause 2.1.6.1 restricts their difference.
_LOAD_CONSTANT, RUN_CONSTANT = 57, 157

_ORDER_LINES = "@orders JOIN @order_line ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id"
_DELIVERED = f"""(SELECT o_w_id, o_d_id, o_c_id, sum(ol_amount) AS delivered FROM {_ORDER_LINES}
    WHERE ol_delivery_d IS NOT NULL GROUP BY 1, 2, 3) l ON o_w_id = c_w_id AND o_d_id = c_d_id AND o_c_id = c_id"""
# For each condition, the rows that violate it. Condition 11 holds only until the first delivery.
_VIOLATIONS = {
    1: """@warehouse LEFT JOIN (SELECT d_w_id, sum(d_ytd) AS ytd FROM @district GROUP BY 1) d ON d_w_id = w_id
        WHERE w_ytd IS DISTINCT FROM ytd""",
    2: """@district
        LEFT JOIN (SELECT o_w_id, o_d_id, max(o_id) AS newest FROM @orders GROUP BY 1, 2) o
            ON o_w_id = d_w_id AND o_d_id = d_id
        LEFT JOIN (SELECT no_w_id, no_d_id, max(no_o_id) AS newest FROM @new_order GROUP BY 1, 2) n
            ON no_w_id = d_w_id AND no_d_id = d_id
        WHERE d_next_o_id - 1 IS DISTINCT FROM o.newest OR d_next_o_id - 1 <> n.newest""",
    3: "(SELECT 1 FROM @new_order GROUP BY no_w_id, no_d_id HAVING max(no_o_id) - min(no_o_id) + 1 <> count(*)) n",
    4: """(SELECT o_w_id, o_d_id, sum(o_ol_cnt) AS lines FROM @orders GROUP BY 1, 2) o
        FULL JOIN (SELECT ol_w_id, ol_d_id, count(*) AS lines FROM @order_line GROUP BY 1, 2) l
            ON ol_w_id = o_w_id AND ol_d_id = o_d_id
        WHERE o.lines IS DISTINCT FROM l.lines""",
    5: """@orders FULL JOIN @new_order ON no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id
        WHERE o_id IS NULL OR (o_carrier_id IS NULL) <> (no_o_id IS NOT NULL)""",
    6: """@orders FULL JOIN (SELECT ol_w_id, ol_d_id, ol_o_id, count(*) AS lines FROM @order_line GROUP BY 1, 2, 3) l
            ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id
        WHERE o_ol_cnt IS DISTINCT FROM lines""",
    7: f"{_ORDER_LINES} WHERE (ol_delivery_d IS NULL) <> (o_carrier_id IS NULL)",
    8: """@warehouse LEFT JOIN (SELECT h_w_id, sum(h_amount) AS paid FROM @history GROUP BY 1) h ON h_w_id = w_id
        WHERE w_ytd IS DISTINCT FROM paid""",
    9: """@district LEFT JOIN (SELECT h_w_id, h_d_id, sum(h_amount) AS paid FROM @history GROUP BY 1, 2) h
            ON h_w_id = d_w_id AND h_d_id = d_id
        WHERE d_ytd IS DISTINCT FROM paid""",
    10: f"""@customer LEFT JOIN {_DELIVERED}
        LEFT JOIN (SELECT h_c_w_id, h_c_d_id, h_c_id, sum(h_amount) AS paid FROM @history GROUP BY 1, 2, 3) h
            ON h_c_w_id = c_w_id AND h_c_d_id = c_d_id AND h_c_id = c_id
        WHERE c_balance IS DISTINCT FROM coalesce(delivered, 0) - paid""",
    12: f"@customer LEFT JOIN {_DELIVERED} WHERE c_balance + c_ytd_payment <> coalesce(delivered, 0)",
}


@dataclass(frozen=True)
class Size:
    """The specification has 100,000 items, and 3,000 customers in each district."""

    warehouses: int
    items: int
    customers: int

    @property
    def delivered_orders(self) -> int:
        """The initial number in each district."""
        return self.customers * 7 // 10


def non_uniform(rng: random.Random, mask: int, constant: int, count: int) -> int:
    """The specification's NURand, for the range from 0 up to but excluding `count`."""
    return ((rng.randint(0, mask) | rng.randrange(count)) + constant) % count


def last_name(number: int) -> str:
    return "".join(_SYLLABLES[int(digit)] for digit in f"{number:03}")


def load(connection: Connection, prefix: str, size: Size, *, distributed: bool) -> None:
    """Replaces the tables. Every call loads the same rows."""
    connection.execute(f"DROP TABLE IF EXISTS {', '.join(prefix + table for table in _TABLES)}")
    for table, (columns, distribution) in _TABLES.items():
        connection.execute(f"CREATE TABLE {prefix}{table} ({columns}) {distribution if distributed else ''}")
    for index in _INDEXES:
        connection.execute(f"CREATE INDEX ON {index.replace('@', prefix)}")
    pending: dict[str, list[str]] = {table: [] for table in _TABLES}

    def flush(table: str) -> None:
        with connection.cursor().copy(f"COPY {prefix}{table} FROM STDIN") as copy:
            copy.write("".join(pending[table]))
        pending[table].clear()

    for row in _Population(size).rows():
        table, *values = map(str, row)
        pending[table].append("\t".join(values) + "\n")
        if len(pending[table]) == _ROWS_PER_COPY:
            flush(table)
    for table in _TABLES:
        flush(table)


def table_names(prefix: str) -> list[str]:
    return [prefix + table for table in _TABLES]


def inconsistencies(connection: Connection, prefix: str, size: Size, *, orders: int, payments: int) -> list[str]:
    """Checks the consistency conditions, and that the tables hold as many orders and payments as were committed."""

    def count(rows: str) -> int:
        return int(connection.execute(f"SELECT count(*) FROM {rows.replace('@', prefix)}").fetchall()[0][0])

    found = [f"{n} rows violate condition {number}" for number, rows in _VIOLATIONS.items() if (n := count(rows))]
    initial = size.warehouses * DISTRICTS * size.customers
    for table, committed in (("orders", orders), ("history", payments)):
        if (added := count(f"@{table}") - initial) != committed:
            found.append(f"{table} has {added} new rows after {committed} commits")
    return found


class _Population:
    """Yields each row as the table's name followed by the values."""

    def __init__(self, size: Size) -> None:
        self._size = size
        self._rng = random.Random(1)
        # Slices of one random text are much cheaper than a new text for each value.
        self._letters = "".join(self._rng.choices(string.ascii_letters + string.digits, k=1_000_500))

    def rows(self) -> Iterator[tuple[object, ...]]:
        rng, size = self._rng, self._size
        for item in range(1, size.items + 1):
            yield "item", item, rng.randint(1, 10_000), self._text(14, 24), rng.randint(100, 10_000) / 100, self._data()
        for warehouse in range(1, size.warehouses + 1):
            paid = 10 * size.customers
            yield "warehouse", warehouse, self._text(6, 10), *self._address(), self._rate(0.2), paid * DISTRICTS
            for item in range(1, size.items + 1):
                texts = [self._text(24, 24) for _ in range(DISTRICTS)]
                yield "stock", warehouse, item, rng.randint(10, 100), *texts, 0, 0, 0, self._data()
            for district in range(1, DISTRICTS + 1):
                key = (warehouse, district)
                yield "district", *key, self._text(6, 10), *self._address(), self._rate(0.2), paid, size.customers + 1
                yield from self._customers(key)
                yield from self._orders(key)

    def _customers(self, district: tuple[int, int]) -> Iterator[tuple[object, ...]]:
        rng = self._rng
        for customer in range(1, self._size.customers + 1):
            last = last_name(customer - 1 if customer <= 1000 else non_uniform(rng, 255, _LOAD_CONSTANT, 1000))
            person = (self._text(8, 16), "OE", last, *self._address(), f"{rng.randrange(10**16):016}", _LOADED_AT)
            account = ("BC" if rng.random() < 0.1 else "GC", 50_000, self._rate(0.5), -10, 10, 1, 0)
            yield "customer", *district, customer, *person, *account, self._text(300, 500)
            yield "history", *district, customer, *district, _LOADED_AT, 10, self._text(12, 24)

    def _orders(self, district: tuple[int, int]) -> Iterator[tuple[object, ...]]:
        rng, size = self._rng, self._size
        for order, customer in enumerate(rng.sample(range(1, size.customers + 1), size.customers), 1):
            delivered, lines = order <= size.delivered_orders, rng.randint(5, 15)
            yield "orders", *district, order, customer, _LOADED_AT, rng.randint(1, 10) if delivered else _NULL, lines, 1
            if not delivered:
                yield "new_order", *district, order
            for line in range(1, lines + 1):
                state = (_LOADED_AT, 5, 0) if delivered else (_NULL, 5, rng.randint(1, 999_999) / 100)
                item = rng.randint(1, size.items)
                yield "order_line", *district, order, line, item, district[0], *state, self._text(24, 24)

    def _text(self, shortest: int, longest: int) -> str:
        start = int(self._rng.random() * 1_000_000)
        return self._letters[start : start + shortest + start % (longest - shortest + 1)]

    def _data(self) -> str:
        return self._text(9, 21) + "ORIGINAL" + self._text(9, 21) if self._rng.random() < 0.1 else self._text(26, 50)

    def _address(self) -> tuple[str, ...]:
        return *(self._text(10, 20) for _ in range(3)), self._text(2, 2), f"{self._rng.randrange(10_000):04}11111"

    def _rate(self, highest: float) -> float:
        return round(self._rng.random() * highest, 4)
