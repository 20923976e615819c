"""Loads two overlapping batches of orders with one write disposition."""

import sys

import dlt

url, name = sys.argv[1:]
# dlt insists on a password, although the server asks for none.
with_password = url.replace("@", ":unused@")
dispositions = {
    "append": "append",
    "replace": "replace",
    "merge": "merge",
    "upsert": {"disposition": "merge", "strategy": "upsert"},
    "scd2": {"disposition": "merge", "strategy": "scd2"},
}
pipeline = dlt.pipeline(name, destination=dlt.destinations.postgres(with_password), dataset_name=f"shop_{name}")
for version, first in ((1, 0), (2, 100)):
    orders = [
        {"id": n, "version": version, "buyer": {"name": f"b{n % 7}"}, "items": [{"price": n / 4}, {"price": 0.5}]}
        for n in range(first, first + 200)
    ]
    key = None if name == "scd2" else "id"
    pipeline.run(orders, table_name="orders", write_disposition=dispositions[name], primary_key=key)
