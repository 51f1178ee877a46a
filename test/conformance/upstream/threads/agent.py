"""An agent with a scripted model: `agent.py KIND ADDRESS`. It takes a turn for each line of its input (see agent.ts)."""

import json
import os
import sys
import time
from contextlib import ExitStack

from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatResult

kind, address = sys.argv[1:]


def text(length: int) -> str:
    return os.urandom(length // 2).hex(" ", 3)[:length]


def look() -> str:
    """Looks something up."""
    return text(3_000)


class Model(BaseChatModel):
    @property
    def _llm_type(self) -> str:
        return "scripted"

    def bind_tools(self, *_, **__):
        return self

    def _generate(self, messages, **_):
        if messages[-1].type != "human":
            return ChatResult(generations=[ChatGeneration(message=AIMessage(text(700)))])
        call = {"id": text(12), "name": "look", "args": {}}
        if kind == "deepagents" and all(message.type != "ai" for message in messages):
            call.update(name="write_file", args={"file_path": "/plan.md", "content": "plan"})
        return ChatResult(generations=[ChatGeneration(message=AIMessage("", tool_calls=[call]))])


if kind == "deepagents":
    from deepagents import create_deep_agent as create_agent
else:
    from langchain.agents import create_agent

with ExitStack() as stack:
    if address.startswith("postgres:"):
        from langgraph.checkpoint.postgres import PostgresSaver

        checkpointer = stack.enter_context(PostgresSaver.from_conn_string(address))
        checkpointer.setup()
    else:
        from skein_client import connect
        from skein_client.langgraph import SkeinSaver

        checkpointer = SkeinSaver(connect(address, agent="scripted").space("threads"))

    # With so large a context, deepagents summarizes nothing.
    agent = create_agent(Model(profile={"max_input_tokens": 10**9}), tools=[look], checkpointer=checkpointer)
    for thread in sys.stdin:
        start = time.perf_counter()
        prompt = {"messages": [{"role": "user", "content": text(300)}]}
        state = agent.invoke(prompt, {"configurable": {"thread_id": thread.strip()}})
        ms = 1_000 * (time.perf_counter() - start)
        print(json.dumps({"ms": ms, "messages": len(state["messages"]), "files": [*state.get("files", ())]}), flush=True)
