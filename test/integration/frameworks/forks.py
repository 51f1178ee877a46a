"""Threads of LangGraph that fork on one node, deliberately or not. Run by the part `langgraph` of the frameworks."""

import operator
import sqlite3
import threading
from typing import Annotated, TypedDict
from uuid import uuid4

import pytest
from langchain_core.messages import AIMessage
from langgraph.channels.delta import DeltaChannel
from langgraph.checkpoint.serde.encrypted import EncryptedSerializer
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command, interrupt

from skein_client import connect
from skein_client.langgraph import SkeinSaver

client = connect(agent="bot")
thread = {"configurable": {"thread_id": "t"}}
durabilities = pytest.mark.parametrize("durability", ["async", "sync", "exit"])


class Said(TypedDict):
    said: Annotated[list, operator.add]


class Deltas(TypedDict):
    messages: Annotated[list, DeltaChannel(lambda before, more: [*before, *(item for one in more for item in one)])]


@pytest.fixture
def space():
    return client.space(uuid4().hex)


def conflicts_in(space):
    return list(client.conflicts.list(space=space.name))


def graph_of(state, node, saver):
    return StateGraph(state).add_node("reply", node).add_edge(START, "reply").compile(checkpointer=saver)


@durabilities
def test_time_travel_and_subgraphs_behave_as_on_sqlite(space, durability):
    def play(saver):
        inner = graph_of(
            Said, lambda state: {"said": [interrupt("sure?") for _ in state["said"][-1].split("?")[1:]]}, None
        )
        graph = graph_of(Said, inner, saver)

        def run(input, config=thread):
            return graph.invoke(input, config, durability=durability)

        run({"said": ["a"]})
        old = graph.get_state(thread).config
        steps = [
            lambda: run({"said": ["ask??"]}),
            lambda: run(Command(resume="yes")),
            lambda: run(Command(resume="no")),
            lambda: run({"said": ["edited"]}, old),
            lambda: graph.update_state(old, {"said": ["updated"]}),
            lambda: graph.update_state(thread, {"said": ["again"]}),
            lambda: graph.update_state(thread, None, "__copy__"),
            lambda: run(None, old),
            lambda: run({"said": ["end"]}),
        ]
        states = [step() and graph.get_state(thread) for step in steps]
        return [(state.values, state.next) for state in [*states, *graph.get_state_history(thread)]]

    assert play(SkeinSaver(space)) == play(SqliteSaver(sqlite3.connect(":memory:", check_same_thread=False)))
    assert conflicts_in(space) == []


@durabilities
def test_turns_that_overlap_are_one_conflict_until_a_pick(space, durability):
    def say(text):
        messages = graph.invoke({"messages": [("user", text)]}, thread, durability=durability)["messages"]
        return [message.content for message in messages if message.type == "human"]

    def reply(state):
        if state["messages"][-1].content == "slow":
            fast = threading.Thread(target=say, args=["fast"])
            fast.start()
            fast.join()
        return {"messages": [AIMessage("ok")]}

    graph = graph_of(MessagesState, reply, SkeinSaver(space, keep=2))
    for text in ("hello", "slow", "later", "still later"):
        say(text)
    [conflict] = conflicts_in(space)
    shown = {side.name: side.values[0].value["messages"] for side in conflict.sides}
    [name] = [name for name, lines in shown.items() if "human: fast" in lines]
    assert len(shown) == 2
    client.conflicts.resolve(conflict.id, revision=conflict.revision, choice={"kind": "pick", "side": name})
    assert say("bye")[-2:] == ["fast", "bye"]
    assert conflicts_in(space) == []


def test_a_head_shows_the_messages_of_a_delta_channel_and_none_that_are_encrypted(space):
    class Reversing:
        def encrypt(self, plaintext):
            return "reversed", plaintext[::-1]

        def decrypt(self, _name, ciphertext):
            return ciphertext[::-1]

    for serde, expected in ((None, ["one", "ok", "two", "ok"]), (EncryptedSerializer(Reversing()), [])):
        saver = SkeinSaver(space, serde=serde)
        graph = graph_of(Deltas, lambda _: {"messages": ["ok"]}, saver)
        for text in ("one", "two"):
            graph.invoke({"messages": [text]}, thread)
        assert space.read("threads/t").value["messages"] == expected
        saver.delete_thread("t")
