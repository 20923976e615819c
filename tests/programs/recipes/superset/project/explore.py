"""Adds a source, a data set, a chart and a dashboard through the REST API, and queries the source."""

import os
from typing import Any

from superset.app import create_app

app = create_app()
with app.app_context():
    security = app.appbuilder.sm
    security.add_user("ann", "Ann", "Lee", "ann@example.test", security.find_role("Admin"), "lantern")
client = app.test_client()
headers = {}


def post(path: str, **body: object) -> Any:
    response = client.post(f"/api/v1/{path}", json=body, headers=headers)
    assert response.status_code < 300, f"{path} answered {response.status_code}: {response.text}"
    return response.json


token = post("security/login", username="ann", password="lantern", provider="db")["access_token"]
headers["Authorization"] = f"Bearer {token}"
source = post("database/", database_name="shop", sqlalchemy_uri=os.environ["DATABASE_URL"])["id"]
rows = post("sqllab/execute/", database_id=source, schema="public", sql="SELECT sum(amount) FROM sale")["data"]
assert rows == [{"sum": 7}], rows
sales = post("dataset/", database=source, schema="public", table_name="sale")["id"]
month = {"columnType": "BASE_AXIS", "expressionType": "SQL", "sqlExpression": "day", "label": "day", "timeGrain": "P1M"}
total = {"expressionType": "SQL", "sqlExpression": "sum(amount)", "label": "total"}
queries = [{"columns": [month], "metrics": [total]}]
rows = post("chart/data", datasource={"id": sales, "type": "table"}, queries=queries)["result"][0]["data"]
assert sorted(row["total"] for row in rows) == [3, 4], rows
dashboard = post("dashboard/", dashboard_title="Shop")["id"]
post(
    "chart/", slice_name="Sales", viz_type="table", datasource_id=sales, datasource_type="table", dashboards=[dashboard]
)
