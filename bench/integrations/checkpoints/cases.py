"""
Measures checkpointers of LangGraph side by side: `cases.py CONTENDERS SETTINGS`. Both are JSON: the address of each
contender by its name, and the numbers of `Run` in python.ts. Prints the milliseconds of each contender by the case.

The contenders take turns, so that whatever else this machine does slows all of them down.
"""

from __future__ import annotations

import json
import random
import sqlite3
import sys
from collections.abc import Callable
from contextlib import ExitStack
from time import perf_counter
from typing import Any, TypedDict
from uuid import uuid4

from langchain_core.messages import AIMessage, HumanMessage
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import START, MessagesState, StateGraph

from skein_client import connect
from skein_client.langgraph import SkeinSaver

letters = random.Random(1)


class Attached(TypedDict):
    file: bytes


def open_saver(name: str, address: str, stack: ExitStack) -> Any:
    if name.startswith("Skein"):
        space = connect(address, agent="bench").space(f"graphs-{uuid4().hex}")
        return SkeinSaver(space, keep=20 if "keep" in name else None)
    if name == "SQLite":
        connection = sqlite3.connect(address, check_same_thread=False)
        connection.execute("pragma synchronous=FULL")
        saver: Any = SqliteSaver(connection)
    else:
        saver = stack.enter_context(PostgresSaver.from_conn_string(address))
    saver.setup()
    return saver


def text() -> str:
    return "".join(letters.choices("abcdefghijklmnopqrstuvwxyz ", k=200))


def step(_: MessagesState) -> Any:
    return {"messages": [AIMessage(text())]}


def thread() -> Any:
    return {"configurable": {"thread_id": uuid4().hex}}


def measure(savers: dict[str, Any], run: dict[str, int]) -> dict[str, dict[str, list[float]]]:
    found: dict[str, dict[str, list[float]]] = {}

    def compare(case: str, times: int, action: Callable[[str], object]) -> None:
        names = list(savers)
        for at in range(-times, times):  # The first half warms up, above all the compiler of the node.
            for name in names[at % len(names) :] + names[: at % len(names)]:
                start = perf_counter()
                action(name)
                if at >= 0:
                    found.setdefault(case, {}).setdefault(name, []).append(1000 * (perf_counter() - start))

    builder = StateGraph(MessagesState).add_node("a", step).add_node("b", step).add_node("c", step)
    builder.add_edge(START, "a").add_edge("a", "b").add_edge("b", "c")
    graphs = {name: builder.compile(checkpointer=saver) for name, saver in savers.items()}
    short, long = thread(), thread()
    question = {"messages": [HumanMessage("hello")]}
    compare("a turn", run["turns"], lambda name: graphs[name].invoke(question, short))
    history = run["history"]
    compare("a history", 5, lambda name: list(graphs[name].get_state_history(short, limit=history)))
    for graph in graphs.values():
        graph.invoke({"messages": [HumanMessage(text()) for _ in range(run["messages"])]}, long)
    compare("a turn of a long thread", run["turns"] // 4, lambda name: graphs[name].invoke(question, long))
    compare("the state of a long thread", 5, lambda name: graphs[name].get_state(long))

    reader = StateGraph(Attached).add_node("read", lambda _: {}).add_edge(START, "read")
    readers = {name: reader.compile(checkpointer=saver) for name, saver in savers.items()}
    files = {name: thread() for name in savers}

    def attach(name: str) -> None:
        files[name] = thread()
        readers[name].invoke({"file": letters.randbytes(run["attachment"])}, files[name])

    compare("an attachment", 5, attach)
    compare("reading an attachment", 5, lambda name: readers[name].get_state(files[name]))
    return found


with ExitStack() as stack:
    contenders, settings = map(json.loads, sys.argv[1:])
    print(json.dumps(measure({name: open_saver(name, at, stack) for name, at in contenders.items()}, settings)))
