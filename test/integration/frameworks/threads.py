"""Threads of LangGraph that come from another saver, have an id that is no string, or are long. Run by adapters.ts."""

from itertools import chain
from typing import Annotated, TypedDict
from uuid import uuid4

import pytest
from langgraph.channels.delta import DeltaChannel
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, MessagesState, StateGraph
from ours import new_space

from skein_client.langgraph import SkeinSaver

chat = StateGraph(MessagesState).add_node("reply", lambda _: {"messages": [("ai", "ok")]}).add_edge(START, "reply")
thread = {"configurable": {"thread_id": "t"}}


def test_a_thread_that_was_copied_from_a_stock_saver_goes_on():
    stock, saver = InMemorySaver(), SkeinSaver(new_space())
    chat.compile(stock).invoke({"messages": "one"}, thread)
    for each in reversed(list(stock.list(thread))):
        saver.put(each.parent_config or thread, each.checkpoint, each.metadata, each.checkpoint["channel_versions"])
    for prompt in ("two", "three"):
        state = chat.compile(saver).invoke({"messages": prompt}, thread)
    assert [message.content for message in state["messages"]] == ["one", "ok", "two", "ok", "three", "ok"]


@pytest.mark.parametrize("id", [uuid4(), 7])
@pytest.mark.parametrize("erase", ["delete_thread", "purge_thread"])
def test_the_id_of_a_thread_need_not_be_a_string(id, erase):
    saver, config = SkeinSaver(new_space()), {"configurable": {"thread_id": id}}
    chat.compile(saver).invoke({"messages": "one"}, config)
    assert len(saver.get(config)["channel_values"]["messages"]) == 2
    saver.prune([id])
    assert len(list(saver.list(config))) == 1
    getattr(saver, erase)(id)
    assert saver.get(config) is None


def deltas(frequency: int):
    return Annotated[list, DeltaChannel(lambda old, more: [*old, *chain(*more)], snapshot_frequency=frequency)]


class Notes(TypedDict):
    often: deltas(3)
    seldom: deltas(50)


def test_the_history_of_delta_channels_is_that_of_langgraphs_own_walk():
    saver = SkeinSaver(new_space())
    graph = StateGraph(Notes).add_node("note", lambda _: {"often": ["ok"]}).add_edge(START, "note").compile(saver)
    for turn in range(4):
        graph.invoke({"often": [turn], "seldom": [turn]}, thread)
    graph.invoke({"seldom": ["fork"]}, list(saver.list(thread))[6].config)
    for each in saver.list(thread):
        query = {"config": each.config, "channels": ["often", "seldom"]}
        assert saver.get_delta_channel_history(**query) == BaseCheckpointSaver.get_delta_channel_history(saver, **query)
