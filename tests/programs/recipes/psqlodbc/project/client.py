"""Uses the database through pyodbc. The argument names the function to run."""

import datetime
import decimal
import os
import sys
import uuid

import pyodbc

pyodbc.native_uuid = True
connection = pyodbc.connect(os.environ["CONNECTION"] + ";UseDeclareFetch=1;Fetch=7")
cursor = connection.cursor()


def expect(actual: object, expected: object) -> None:
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def values() -> None:
    at = datetime.datetime(2024, 1, 31, 12, 30, 5, 123456)
    row = (2**40, decimal.Decimal("12.50"), 0.1, True, "Žluť 🦀" * 2000, b"\0\xff" * 9000, at.date(), at, uuid.uuid4())
    for each in (row, (None,) * len(row)):
        cursor.execute("INSERT INTO sample VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", each)
    expect([tuple(found) for found in cursor.execute("SELECT * FROM sample ORDER BY n")], [row, (None,) * len(row)])
    expect(cursor.execute("SELECT n FROM sample WHERE at = ? AND d > ?", at, 12).fetchval(), 2**40)


def transactions() -> None:
    cursor.fast_executemany = True
    cursor.executemany("INSERT INTO customer (name) VALUES (?)", [(f"n{number}",) for number in range(50)])
    # The driver rolls back only the failed statement, to a savepoint of its own.
    try:
        cursor.execute("INSERT INTO customer (name) VALUES (?)", "n1")
        raise AssertionError("a duplicate was accepted")
    except pyodbc.IntegrityError:
        connection.commit()
    expect(cursor.execute("DELETE FROM customer WHERE id > ?", 10).rowcount, 40)
    connection.rollback()
    reader = connection.execute("SELECT id FROM customer ORDER BY id")
    expect(reader.fetchval(), 1)
    connection.commit()
    expect([row.id for row in reader], list(range(2, 51)))


def escapes() -> None:
    expect(cursor.execute("{call twice(?)}", 21).fetchval(), 42)
    for escape, expected in {
        "{fn UCASE('a')}": "A",
        "{fn CONCAT('a', 'b')}": "ab",
        "{fn LOCATE('b', 'abc')}": 2,
        "{fn LEFT('abc', 2)}": "ab",
        "{fn SPACE(2)}": "  ",
        "{fn IFNULL(NULL, 3)}": 3,
        "{fn TRUNCATE(1.25, 1)}": decimal.Decimal("1.2"),
        "{fn DAYOFWEEK({d '2024-01-31'})}": 4,
        "{fn MONTHNAME({ts '2024-01-31 12:00:00'})}": "January  ",
        "{fn USER()}": "postgres",
    }.items():
        expect(cursor.execute(f"SELECT {escape}").fetchval(), expected)


def catalog() -> None:
    tables = [(row.table_name, row.table_type) for row in cursor.tables(schema="public")]
    expect(sorted(tables), [("customer", "TABLE"), ("names", "VIEW"), ("purchase", "TABLE"), ("sample", "TABLE")])
    columns = [(row.column_name, row.type_name, row.column_size, row.nullable) for row in cursor.columns("customer")]
    expect(columns, [("id", "int4", 10, 0), ("name", "varchar", 40, 0)])
    expect([row.column_name for row in cursor.primaryKeys("purchase")], ["id"])
    for keys in ({"table": "customer"}, {"foreignTable": "purchase"}):
        found = [(row.pkcolumn_name, row.fkcolumn_name, row.delete_rule) for row in cursor.foreignKeys(**keys)]
        expect(found, [("id", "buyer", 0)])
    expect(sorted(row.index_name for row in cursor.statistics("customer")), ["customer_name_key", "customer_pkey"])
    expect([row.column_name for row in cursor.rowVerColumns("purchase")], ["xmin"])
    expect([row.procedure_name for row in cursor.procedures(schema="public")], ["twice"])


globals()[sys.argv[1]]()
