"""Usage: round_trip.py ROWS IF_EXISTS"""

import os
import sys

import pandas as pd
import sqlalchemy

rows, if_exists = int(sys.argv[1]), sys.argv[2]
engine = sqlalchemy.create_engine(os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg2:"))
frame = pd.DataFrame(
    {
        "id": range(rows),
        "value": [row / 7 if row % 13 else None for row in range(rows)],
        "label": [f"Zürich's {row}" if row % 10 else None for row in range(rows)],
        "valid": [row % 3 == 0 for row in range(rows)],
        "taken": pd.date_range("2024-02-28", periods=rows, freq="61min", tz="UTC", unit="us"),
    }
)
frame.to_sql("readings", engine, index=False, if_exists=if_exists)
stored = pd.read_sql_table("readings", engine).sort_values("id", ignore_index=True)
pd.testing.assert_frame_equal(stored, frame, check_exact=True)
