from prefect import flow, get_client, tags, task
from prefect.client.schemas.filters import FlowRunFilter


@task
def square(n):
    return n * n


@flow(flow_run_name="nightly-total")
def total():
    return sum(square(n) for n in range(4))


with tags("billing"):
    assert total() == 14

with get_client(sync_client=True) as client:
    found = client.read_flow_runs(flow_run_filter=FlowRunFilter(name={"like_": "NIGHT"}, tags={"all_": ["billing"]}))
    assert [run.name for run in found] == ["nightly-total"]
