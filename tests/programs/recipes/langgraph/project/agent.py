"""Holds conversations that wait for an answer, or fills a store."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import TypedDict

from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.graph import START, StateGraph
from langgraph.store.postgres import PostgresStore
from langgraph.types import Command, interrupt

URL = os.environ["DATABASE_URL"]


class State(TypedDict):
    total: int


def ask(state: State) -> State:
    return {"total": state["total"] + interrupt("How many more?")}


def converse(number: int) -> None:
    with PostgresSaver.from_conn_string(URL) as saver:
        graph = StateGraph(State).add_node(ask).add_edge(START, "ask").compile(checkpointer=saver)
        config = {"configurable": {"thread_id": str(number)}}
        assert "__interrupt__" in graph.invoke({"total": number}, config)
        assert graph.invoke(Command(resume=100), config) == {"total": number + 100}
        assert len(list(graph.get_state_history(config))) == 3
        if number % 2:
            saver.delete_thread(str(number))


if sys.argv[1] == "conversations":
    with PostgresSaver.from_conn_string(URL) as first:
        first.setup()
        first.setup()
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(converse, range(24)))
else:
    with PostgresStore.from_conn_string(URL) as store:
        store.setup()
        for key in range(10):
            store.put(("users", f"u{key % 2}"), str(key), {"kind": key % 5}, ttl=60)
        assert sorted(item.key for item in store.search(("users",), filter={"kind": 3})) == ["3", "8"]
        assert sorted(store.list_namespaces()) == [("users", "u0"), ("users", "u1")]
        assert store.sweep_ttl() == 0
