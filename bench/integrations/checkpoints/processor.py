"""
Measures the processor time of a step: `processor.py SQLITE_FILE NODE_URL NODE_PID ROUNDS`. Prints the milliseconds of
each contender by the case, one for each round. Skein's include those of its node, also while that is idle. Linux only.
"""

from __future__ import annotations

import json
import random
import sqlite3
import sys
import time
from typing import Any
from uuid import uuid4

from langchain_core.messages import AIMessage, HumanMessage
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import START, MessagesState, StateGraph

from skein_client import connect
from skein_client.langgraph import SkeinSaver

TURNS = 8
"""Turns of each contender in a round."""
STEPS = 5
"""Checkpoints of a turn: its input, its start and three nodes."""
CASES = {
    "a step of a new thread": (0, 0.0),
    "a step of a new thread, with a model": (0, 0.02),
    "a step after 200 messages, with a model": (200, 0.02),
}
"""The messages with which a thread begins, and the seconds for which each node waits."""

letters = random.Random(1)


def text() -> str:
    return "".join(letters.choices("abcdefghijklmnopqrstuvwxyz ", k=200))


def graph_of(saver: Any, wait_s: float) -> Any:
    def step(_: MessagesState) -> Any:
        if wait_s:
            time.sleep(wait_s)
        return {"messages": [AIMessage(text())]}

    builder = StateGraph(MessagesState).add_node("a", step).add_node("b", step).add_node("c", step)
    return builder.add_edge(START, "a").add_edge("a", "b").add_edge("b", "c").compile(checkpointer=saver)


def seconds_of(pid: int) -> float:
    """Reads the processor clock of another process, whose id `clock_getcpuclockid` would compute in this way."""
    return time.clock_gettime(~pid << 3 | 2)


def measure(savers: dict[str, Any], node: int, rounds: int) -> dict[str, dict[str, list[float]]]:
    found: dict[str, dict[str, list[float]]] = {}
    for case, (messages, wait_s) in CASES.items():
        graphs = {name: graph_of(saver, wait_s) for name, saver in savers.items()}
        for at in range(-1 if wait_s else -rounds, rounds):  # The first rounds warm up, above all the node's compiler.
            for name in sorted(savers, reverse=at % 2 == 0):
                thread = {"configurable": {"thread_id": uuid4().hex}}
                graphs[name].invoke({"messages": [HumanMessage(text()) for _ in range(messages)]}, thread)
                own_s, node_s = time.process_time(), seconds_of(node)
                for _ in range(TURNS):
                    graphs[name].invoke({"messages": [HumanMessage("hello")]}, thread)
                own_s, node_s = time.process_time() - own_s, seconds_of(node) - node_s
                parts = {name: own_s} if name == "SQLite" else {name: own_s + node_s, f"{name}'s node": node_s}
                for part, seconds in parts.items() if at >= 0 else ():
                    found.setdefault(case, {}).setdefault(part, []).append(1000 * seconds / TURNS / STEPS)
    return found


if __name__ == "__main__":
    file, url, pid, count = sys.argv[1:]
    connection = sqlite3.connect(file, check_same_thread=False)
    connection.execute("pragma synchronous=FULL")
    space = connect(url, agent="bench").space(f"graphs-{uuid4().hex}")
    print(json.dumps(measure({"SQLite": SqliteSaver(connection), "Skein": SkeinSaver(space)}, int(pid), int(count))))
