"""LangGraph's checkpointer, redisvl and redis-om, as their manuals use them.

The arguments are the name of a package and the port of an empty server.
"""

import operator
import os
import sys
from typing import Annotated, TypedDict

URL = f"redis://127.0.0.1:{sys.argv[2]}"


def langgraph() -> None:
    from langgraph.checkpoint.redis import RedisSaver
    from langgraph.graph import START, StateGraph

    class State(TypedDict):
        said: Annotated[list[str], operator.add]

    builder = StateGraph(State)
    builder.add_node("echo", lambda state: {"said": [state["said"][-1].upper()]})
    builder.add_edge(START, "echo")
    thread = {"configurable": {"thread_id": "ada-1"}}
    # The second saver knows the conversation only from the server.
    for word, expected in [("a", ["a", "A"]), ("b", ["a", "A", "b", "B"])]:
        with RedisSaver.from_conn_string(URL) as saver:
            saver.setup()
            graph = builder.compile(checkpointer=saver)
            assert graph.invoke({"said": [word]}, thread)["said"] == expected
            steps = [it.metadata["step"] for it in graph.get_state_history(thread)]
    assert steps == [4, 3, 2, 1, 0, -1], steps
    with RedisSaver.from_conn_string(URL) as saver:
        saver.delete_thread("ada-1")
        assert list(saver.list(thread)) == []


def redisvl() -> None:
    from redisvl.index import SearchIndex
    from redisvl.query import TextQuery, VectorQuery, VectorRangeQuery
    from redisvl.query.filter import Num, Tag

    vector = {"dims": 2, "algorithm": "hnsw", "distance_metric": "cosine"}
    fields = [
        {"name": "city", "type": "tag"},
        {"name": "year", "type": "numeric"},
        {"name": "title", "type": "text"},
        {"name": "embedding", "type": "vector", "attrs": vector},
    ]
    naming = {"name": "talks", "prefix": "talk", "storage_type": "json"}
    schema = {"index": naming, "fields": fields}
    SearchIndex.from_dict(schema, redis_url=URL).create()
    index = SearchIndex.from_existing("talks", redis_url=URL)
    talks = [
        {"id": "a", "city": "Oslo", "year": 2020, "title": "Sailing", "embedding": [1, 0]},
        {"id": "b", "city": "Rome", "year": 2024, "title": "Sails and oars", "embedding": [1, 1]},
        {"id": "c", "city": "Oslo", "year": 2025, "title": "Skiing", "embedding": [0, 1]},
    ]
    index.load(talks, id_field="id")
    recent = (Tag("city") == "Oslo") & (Num("year") > 2020)
    for query, expected in [
        (VectorQuery([1, 0], "embedding", num_results=2), ["talk:a", "talk:b"]),
        (VectorQuery([1, 0], "embedding", filter_expression=recent), ["talk:c"]),
        (VectorRangeQuery([0, 1], "embedding", distance_threshold=0.5), ["talk:c", "talk:b"]),
        (TextQuery("sail", "title", stopwords=None), ["talk:a", "talk:b"]),
    ]:
        assert [it["id"] for it in index.query(query)] == expected, query
    index.delete(drop=True)
    assert index.client.dbsize() == 0


def redis_om() -> None:
    os.environ["REDIS_OM_URL"] = URL
    from redis_om import Field, JsonModel, Migrator

    class Member(JsonModel, index=True):
        name: str = Field(index=True)
        age: int = Field(index=True, sortable=True)
        skills: list[str] = Field(index=True)
        bio: str = Field(index=True, full_text_search=True)

    Migrator().run()
    Member(name="Ada", age=36, skills=["math", "c++"], bio="writes programs").save()
    Member(name="Alan", age=41, skills=["math"], bio="breaks codes").save()
    for query, expected in [
        (Member.find(Member.skills << ["math"]).sort_by("-age"), ["Alan", "Ada"]),
        (Member.find((Member.age < 40) | (Member.name == "Eve")), ["Ada"]),
        (Member.find(~(Member.name == "Ada") & (Member.bio % "code")), ["Alan"]),
    ]:
        assert [it.name for it in query.all()] == expected, query.query


{"langgraph": langgraph, "redisvl": redisvl, "redis_om": redis_om}[sys.argv[1]]()
print("ok")
