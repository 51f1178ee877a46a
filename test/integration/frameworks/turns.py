"""
A worker that does turns of a conversation with a scripted model, in the framework that is named. Its only tool
refunds an order in a book, which is a file. With DIES, the worker waits to be killed when it has refunded, and saved
nothing yet.
"""

import asyncio
import os
import sys
import time
from pathlib import Path
from uuid import uuid4

import script
from skein_client import connect
from skein_client.effects import effect

space = connect().space("shop")
book = Path(os.environ["BOOK"])


@effect(space, key=lambda order: order, find=lambda order: find(order), visibility_delay_ms=0, lease_ms=2_000)
def refund(order: str) -> str:
    """Refunds an order."""
    with book.open("a") as lines:
        lines.write(f"{order}\n")
    if "DIES" in os.environ:
        print("refunded", flush=True)
        time.sleep(60)
    return f"refunded {order}"


def find(order: str) -> str | None:
    return f"refunded {order}" if order in book.read_text().split() else None


def langgraph(task):
    from langchain_core.messages import AIMessage
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.prebuilt import ToolNode, tools_condition
    from skein_client.langgraph import SkeinSaver, take_turn

    def model(state):
        last = state["messages"][-1]
        if last.type == "tool":
            return {"messages": [AIMessage(f"Done: {last.content}")]}
        call = {"name": "refund", "args": {"order": last.content}, "id": uuid4().hex}
        return {"messages": [AIMessage("", tool_calls=[call])]}

    graph = StateGraph(MessagesState).add_node("model", model).add_node("tools", ToolNode([refund]))
    graph.add_edge(START, "model").add_conditional_edges("model", tools_condition).add_edge("tools", "model")
    program = graph.compile(checkpointer=SkeinSaver(space, keep=10))
    messages = take_turn(space, task, program, "chat", {"messages": [("user", task.input)]})["messages"]
    return messages[-1].content, [message.type for message in messages]


def openai(task):
    from agents import Agent, function_tool
    from skein_client.openai import SkeinSession

    session = SkeinSession(space, "chat")
    agent = Agent(name="shop", tools=[function_tool(refund)])
    answer = asyncio.run(session.take_turn(task, agent, task.input))
    return answer, [item.get("role") or item["type"] for item in asyncio.run(session.get_items())]


def adk(task):
    from google.adk.agents import LlmAgent
    from google.adk.runners import Runner
    from skein_client.adk import SkeinSessionService, take_turn

    service = SkeinSessionService(space)
    agent = LlmAgent(name="shop", model="gemini-2.5-flash", tools=[refund])
    runner = Runner(app_name="shop", agent=agent, session_service=service)
    answer = asyncio.run(take_turn(space, task, runner, "ada", "chat", task.input))
    session = asyncio.run(service.get_session(app_name="shop", user_id="ada", session_id="chat"))
    parts = [part for event in session.events for part in event.content.parts]
    return answer, [next(iter(part.model_dump(exclude_none=True))) for part in parts]


def pydantic_ai(task):
    from pydantic_ai import Agent
    from skein_client.pydantic_ai import SkeinHistory

    history = SkeinHistory(space, "chat")
    answer = asyncio.run(history.take_turn(task, Agent("openai:gpt-5", tools=[refund]), task.input))
    return answer, [part.part_kind for message in asyncio.run(history.messages()) for part in message.parts]


name = sys.argv[1].replace("-", "_")
getattr(script, name)()
take_turn = globals()[name]
space.tasks.work("turn", lambda task: [*take_turn(task)], lease_ms=2_000)
