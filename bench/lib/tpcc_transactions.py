"""The five TPC-C transactions (clauses 2.4 to 2.8 of the specification), correct at every isolation level.

A transaction is a generator that yields the name and parameters of each statement and receives its result. It draws its
inputs from its own random generator, so a retry with the same seed has the same inputs.
"""

import random
from collections.abc import Callable, Generator
from dataclasses import dataclass

from clients import Request, Transaction, Workload
from psycopg.pq.abc import PGresult

from peers import BenchmarkError
from tpcc_data import DISTRICTS, RUN_CONSTANT, Size, last_name, non_uniform

_CUSTOMER = "c_w_id = $1 AND c_d_id = $2 AND c_id = $3"
_ORDER_LINES = "ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3"
# `@` stands for the prefix of the table names.
STATEMENTS = {
    "begin": "BEGIN",
    "begin_read_only": "BEGIN READ ONLY",
    "commit": "COMMIT",
    "rollback": "ROLLBACK",
    "customer_and_tax": f"""SELECT c_discount, c_last, c_credit, w_tax FROM @customer, @warehouse
        WHERE w_id = $1 AND {_CUSTOMER}""",
    "take_order_id": """UPDATE @district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2
        RETURNING d_next_o_id - 1, d_tax""",
    "insert_order": "INSERT INTO @orders VALUES ($1, $2, $3, $4, localtimestamp, NULL, $5, $6)",
    "insert_new_order": "INSERT INTO @new_order VALUES ($1, $2, $3)",
    "item": "SELECT i_price, i_name, i_data FROM @item WHERE i_id = $1",
    **{
        f"take_stock_{district}": f"""UPDATE @stock
            SET s_quantity = s_quantity - $3 + CASE WHEN s_quantity - $3 < 10 THEN 91 ELSE 0 END, s_ytd = s_ytd + $3,
                s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + $4
            WHERE s_w_id = $1 AND s_i_id = $2 RETURNING s_dist_{district:02}, s_quantity, s_data"""
        for district in range(1, DISTRICTS + 1)
    },
    "insert_order_line": "INSERT INTO @order_line VALUES ($1, $2, $3, $4, $5, $6, NULL, $7, $8, $9)",
    "pay_warehouse": """UPDATE @warehouse SET w_ytd = w_ytd + $2 WHERE w_id = $1
        RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip""",
    "pay_district": """UPDATE @district SET d_ytd = d_ytd + $3 WHERE d_w_id = $1 AND d_id = $2
        RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip""",
    "customers_by_name": """SELECT c_id FROM @customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3
        ORDER BY c_first""",
    "pay_customer": f"""UPDATE @customer
        SET c_balance = c_balance - $4, c_ytd_payment = c_ytd_payment + $4, c_payment_cnt = c_payment_cnt + 1
        WHERE {_CUSTOMER} RETURNING c_credit, c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip,
            c_phone, c_since, c_credit_lim, c_discount, c_balance""",
    "note_bad_credit": f"""UPDATE @customer SET c_data = left($4 || c_data, 500) WHERE {_CUSTOMER}
        RETURNING left(c_data, 200)""",
    "insert_history": "INSERT INTO @history VALUES ($1, $2, $3, $4, $5, localtimestamp, $6, $7)",
    "customer": f"SELECT c_balance, c_first, c_middle, c_last FROM @customer WHERE {_CUSTOMER}",
    "last_order": """SELECT o_id, o_entry_d, o_carrier_id FROM @orders
        WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 ORDER BY o_id DESC LIMIT 1""",
    "order_lines": f"""SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM @order_line
        WHERE {_ORDER_LINES}""",
    "oldest_new_order": "SELECT no_o_id FROM @new_order WHERE no_w_id = $1 AND no_d_id = $2 ORDER BY no_o_id LIMIT 1",
    "delete_new_order": "DELETE FROM @new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3",
    "set_carrier": """UPDATE @orders SET o_carrier_id = $4 WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3
        RETURNING o_c_id""",
    "deliver_lines": f"UPDATE @order_line SET ol_delivery_d = localtimestamp WHERE {_ORDER_LINES}",
    "order_total": f"SELECT sum(ol_amount) FROM @order_line WHERE {_ORDER_LINES}",
    "charge_customer": f"""UPDATE @customer SET c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1
        WHERE {_CUSTOMER}""",
    "next_order_id": "SELECT d_next_o_id FROM @district WHERE d_w_id = $1 AND d_id = $2",
    "low_stock": """SELECT count(DISTINCT s_i_id) FROM @order_line, @stock
        WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id < $3 AND ol_o_id >= $3 - 20
            AND s_w_id = $1 AND s_i_id = ol_i_id AND s_quantity < $4""",
}


@dataclass(frozen=True)
class Terminal:
    """A client's home warehouse, and the district whose stock level it watches."""

    size: Size
    warehouse: int
    district: int

    def warehouse_or_remote(self, rng: random.Random, remote_share: float) -> int:
        count = self.size.warehouses
        if count == 1 or rng.random() >= remote_share:
            return self.warehouse
        return (self.warehouse + rng.randrange(count - 1)) % count + 1

    def customer(self, rng: random.Random) -> int:
        return 1 + non_uniform(rng, 1023, 259, self.size.customers)

    def item(self, rng: random.Random) -> int:
        return 1 + non_uniform(rng, 8191, 7911, self.size.items)


def _first(result: PGresult, row: int = 0) -> str:
    """The first column of a row that must exist."""
    if row >= result.ntuples or (value := result.get_value(row, 0)) is None:
        raise BenchmarkError(f"a statement found no {(result.fname(0) or b'row').decode()}, although one must exist")
    return value.decode()


def _find_customer(
    terminal: Terminal, rng: random.Random, warehouse: int, district: int
) -> Generator[Request, PGresult, tuple[object, ...]]:
    if rng.random() >= 0.6:
        return warehouse, district, terminal.customer(rng)
    name = last_name(non_uniform(rng, 255, RUN_CONSTANT, min(1000, terminal.size.customers)))
    found = yield "customers_by_name", warehouse, district, name
    return warehouse, district, _first(found, max(0, found.ntuples - 1) // 2)


def new_order(terminal: Terminal, rng: random.Random) -> Transaction:
    home, district, customer = terminal.warehouse, rng.randint(1, DISTRICTS), terminal.customer(rng)
    # All clients lock stock rows in the same order, which prevents deadlocks.
    lines = sorted((terminal.item(rng), terminal.warehouse_or_remote(rng, 0.01)) for _ in range(rng.randint(5, 15)))
    if rng.random() < 0.01:
        lines[-1] = (terminal.size.items + 1, home)
    yield ("begin",)
    _first((yield "customer_and_tax", home, district, customer))
    order = (home, district, _first((yield "take_order_id", home, district)))
    yield "insert_order", *order, customer, len(lines), int(all(supplier == home for _, supplier in lines))
    yield "insert_new_order", *order
    for number, (item, supplier) in enumerate(lines, 1):
        found = yield "item", item
        if item > terminal.size.items and not found.ntuples:
            yield ("rollback",)
            return False
        quantity = rng.randint(1, 10)
        amount = f"{quantity * float(_first(found)):.2f}"
        info = _first((yield f"take_stock_{district}", supplier, item, quantity, int(supplier != home)))
        yield "insert_order_line", *order, number, item, supplier, quantity, amount, info
    yield ("commit",)
    return True


def payment(terminal: Terminal, rng: random.Random) -> Transaction:
    home, district, amount = terminal.warehouse, rng.randint(1, DISTRICTS), rng.randint(100, 500_000) / 100
    warehouse = terminal.warehouse_or_remote(rng, 0.15)
    yield ("begin",)
    warehouse_name = _first((yield "pay_warehouse", home, amount))
    district_name = _first((yield "pay_district", home, district, amount))
    customer_district = district if warehouse == home else rng.randint(1, DISTRICTS)
    customer = yield from _find_customer(terminal, rng, warehouse, customer_district)
    if _first((yield "pay_customer", *customer, amount)) == "BC":
        yield "note_bad_credit", *customer, " ".join(map(str, (*customer, home, district, amount, "")))
    yield "insert_history", *customer, home, district, amount, f"{warehouse_name}    {district_name}"
    yield ("commit",)
    return True


def order_status(terminal: Terminal, rng: random.Random) -> Transaction:
    district = rng.randint(1, DISTRICTS)
    yield ("begin_read_only",)
    customer = yield from _find_customer(terminal, rng, terminal.warehouse, district)
    _first((yield "customer", *customer))
    order = _first((yield "last_order", *customer))
    _first((yield "order_lines", terminal.warehouse, district, order))
    yield ("commit",)
    return True


def delivery(terminal: Terminal, rng: random.Random) -> Transaction:
    home, carrier = terminal.warehouse, rng.randint(1, 10)
    yield ("begin",)
    for district in range(1, DISTRICTS + 1):
        while (oldest := (yield "oldest_new_order", home, district)).ntuples:
            order = (home, district, _first(oldest))
            # At READ COMMITTED, a concurrent delivery may have taken this order.
            if (yield "delete_new_order", *order).command_tuples:
                customer = _first((yield "set_carrier", *order, carrier))
                yield "deliver_lines", *order
                total = _first((yield "order_total", *order))
                yield "charge_customer", home, district, customer, total
                break
    yield ("commit",)
    return True


def stock_level(terminal: Terminal, rng: random.Random) -> Transaction:
    yield ("begin_read_only",)
    next_order = _first((yield "next_order_id", terminal.warehouse, terminal.district))
    yield "low_stock", terminal.warehouse, terminal.district, next_order, rng.randint(10, 20)
    yield ("commit",)
    return True


# Each transaction with its share in percent.
MIX: dict[str, tuple[Callable[[Terminal, random.Random], Transaction], int]] = {
    "new-order": (new_order, 45),
    "payment": (payment, 43),
    "order-status": (order_status, 4),
    "delivery": (delivery, 4),
    "stock-level": (stock_level, 4),
}


def workload(prefix: str, size: Size, *, roams: bool = False) -> Workload:
    """Each client keeps to one terminal, unless it `roams`: then it draws one for each transaction."""

    def at_terminal(
        transaction: Callable[[Terminal, random.Random], Transaction],
    ) -> Callable[[int, random.Random], Transaction]:
        def run(client: int, rng: random.Random) -> Transaction:
            index = rng.randrange(size.warehouses * DISTRICTS) if roams else client
            return transaction(
                Terminal(size, 1 + index % size.warehouses, 1 + index // size.warehouses % DISTRICTS), rng
            )

        return run

    statements = {name: text.replace("@", prefix) for name, text in STATEMENTS.items()}
    return Workload(statements, {name: (at_terminal(transaction), share) for name, (transaction, share) in MIX.items()})
