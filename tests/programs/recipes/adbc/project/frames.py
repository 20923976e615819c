import os

import adbc_driver_postgresql.dbapi
import pandas as pd

ROWS = 2000
frame = pd.DataFrame(
    {
        "id": range(ROWS),
        "value": [n / 8 for n in range(ROWS)],
        "even": [n % 2 == 0 for n in range(ROWS)],
        "note": [f"é\t{n}" if n % 2 else None for n in range(ROWS)],
        "taken": pd.date_range("2024-01-01", periods=ROWS, freq="min", unit="us"),
    }
)
with adbc_driver_postgresql.dbapi.connect(os.environ["DATABASE_URL"]) as connection:
    frame.to_sql("readings", connection, index=False)
    pd.testing.assert_frame_equal(pd.read_sql("SELECT * FROM readings ORDER BY id", connection), frame)
    assert len(pd.read_sql_table("readings", connection)) == ROWS
    assert connection.adbc_get_table_schema("readings").names == list(frame.columns)
    with connection.cursor() as cursor:
        cursor.execute("SELECT note FROM readings WHERE id = $1", (7,))
        assert cursor.fetchall() == [("é\t7",)]
