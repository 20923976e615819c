"""Stores texts and finds them again. The embeddings are hashes, so no model is needed."""

import os
import sys
import uuid

import psycopg
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_core.messages import AIMessage, HumanMessage
from langchain_postgres import PGEngine, PGVector, PGVectorStore, PostgresChatMessageHistory
from langchain_postgres.v2.indexes import HNSWIndex

URL = os.environ["DATABASE_URL"]
EMBEDDING = DeterministicFakeEmbedding(size=64)
TEXTS = [f"text {number}" for number in range(100)]

if sys.argv[1] == "history":
    with psycopg.connect(URL) as connection:
        PostgresChatMessageHistory.create_tables(connection, "history")
        history = PostgresChatMessageHistory("history", str(uuid.uuid4()), sync_connection=connection)
        history.add_messages([HumanMessage("Hello"), AIMessage("Good morning")])
        assert [message.content for message in history.messages] == ["Hello", "Good morning"]
elif sys.argv[1] == "filtered":
    store = PGVector(EMBEDDING, connection=URL.replace("postgresql:", "postgresql+psycopg:"))
    store.add_texts(TEXTS, [{"shelf": number % 4} for number in range(100)])
    found = store.similarity_search("text 42", k=5, filter={"shelf": {"$eq": 2}})
    assert found[0].page_content == "text 42"
    assert [document.metadata["shelf"] for document in found] == [2] * 5
else:
    engine = PGEngine.from_connection_string(URL.replace("postgresql:", "postgresql+asyncpg:"))
    engine.init_vectorstore_table("documents", 64)
    indexed = PGVectorStore.create_sync(engine, EMBEDDING, "documents")
    indexed.add_texts(TEXTS)
    indexed.apply_vector_index(HNSWIndex())
    assert indexed.similarity_search("text 7", k=3)[0].page_content == "text 7"
