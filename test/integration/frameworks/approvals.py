"""
A person agrees to each call of a tool by itself, although the model gives one id to all calls, and makes the same call
again. Meanwhile, other turns of the conversation wait, are refused, or interrupt the first. Argument: the framework. Run
by frameworks.ts, which wants counts as those of ours.py.
"""

import asyncio
import json
import sys
from contextlib import suppress
from functools import partial
from uuid import uuid4

from skein_client import Later, RejectedError, connect

orders = ["20 for o-1", "20 for o-1", "90000 for o-2"]
id = "refund:0"
space = connect(agent="suite").space(f"approvals-{uuid4().hex}")
paid: list[str] = []


def refund(order: str) -> str:
    """Refunds an order."""
    paid.append(order)
    return "refunded"


def openai():
    from agents import Agent, Model, ModelResponse, Usage, function_tool, set_tracing_disabled
    from openai.types.responses import (
        Response,
        ResponseCompletedEvent,
        ResponseFunctionToolCall,
        ResponseOutputMessage,
        ResponseOutputText,
    )
    from skein_client.openai import SkeinSession

    # Within a run, the SDK refuses an id that is used again for another call. The second turn is interrupted.
    script = iter([*enumerate(orders), None, (0, orders[0]), *enumerate(orders), None])

    class Script(Model):
        async def get_response(self, *others, **more):
            call = next(script)
            if call is None:
                text = ResponseOutputText(type="output_text", text="Done", annotations=[])
                about = {"id": "m", "type": "message", "role": "assistant", "status": "completed"}
                item = ResponseOutputMessage(**about, content=[text])
            else:
                about = {"type": "function_call", "call_id": f"refund:{call[0]}", "name": "refund"}
                item = ResponseFunctionToolCall(**about, arguments=json.dumps({"order": call[1]}))
            return ModelResponse(output=[item], usage=Usage(), response_id=None)

        async def stream_response(self, *others, **more):
            about = {"id": "r", "created_at": 0, "model": "", "object": "response", "tool_choice": "auto", "tools": []}
            output = (await self.get_response()).output
            response = Response(**about, output=output, parallel_tool_calls=False)
            yield ResponseCompletedEvent(type="response.completed", sequence_number=0, response=response)

    set_tracing_disabled(True)
    agent = Agent(name="shop", model=Script(), tools=[function_tool(refund, needs_approval=True)])
    return partial(SkeinSession(space, "chat").take_turn, agent=agent, input="Refund")


def adk():
    from google.adk.agents import LlmAgent
    from google.adk.models import BaseLlm, LlmResponse
    from google.adk.runners import Runner
    from google.adk.tools import FunctionTool
    from google.genai.types import Content, FunctionCall, Part
    from skein_client.adk import SkeinSessionService, take_turn

    class Script(BaseLlm):
        async def generate_content_async(self, request, stream=False):
            parts = [part for content in request.contents for part in content.parts]
            said = max(at for at, part in enumerate(parts) if part.text == "Refund")
            done = sum(part.function_response is not None for part in parts[said:])
            call = FunctionCall(id=id, name="refund", args={"order": orders[done]}) if done < len(orders) else None
            part = Part(text="Done") if call is None else Part(function_call=call)
            yield LlmResponse(content=Content(role="model", parts=[part]))

    agent = LlmAgent(name="shop", model=Script(model="script"), tools=[FunctionTool(refund, require_confirmation=True)])
    runner = Runner(app_name="shop", agent=agent, session_service=SkeinSessionService(space))
    return lambda turn, **settings: take_turn(space, turn, runner, "ada", "chat", "Refund", **settings)


def pydantic_ai():
    from pydantic_ai import Agent, DeferredToolRequests, Tool
    from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
    from pydantic_ai.models.function import DeltaToolCall, FunctionModel
    from skein_client.pydantic_ai import SkeinHistory

    def script(messages, _info):
        parts = [part for message in messages for part in message.parts]
        said = max(at for at, part in enumerate(parts) if part.part_kind == "user-prompt")
        done = sum(part.part_kind == "tool-return" for part in parts[said:])
        if done == len(orders):
            return ModelResponse(parts=[TextPart("Done")])
        return ModelResponse(parts=[ToolCallPart("refund", {"order": orders[done]}, tool_call_id=id)])

    async def streamed(messages, info):
        part = script(messages, info).parts[0]
        is_text = part.part_kind == "text"
        yield part.content if is_text else {0: DeltaToolCall(part.tool_name, part.args_as_json_str(), tool_call_id=id)}

    tools = [Tool(refund, requires_approval=True)]
    agent = Agent(FunctionModel(script, stream_function=streamed), tools=tools, output_type=[str, DeferredToolRequests])
    return partial(SkeinHistory(space, "chat").take_turn, agent=agent, prompt="Refund")


def langgraph():
    from langgraph.graph import START, MessagesState, StateGraph
    from langgraph.types import interrupt
    from skein_client.langgraph import SkeinSaver, atake_turn

    async def ask(state):
        # A node runs from its top after each answer.
        if all([interrupt(order) == "yes" for order in orders]):
            paid.extend(orders)

    graph = StateGraph(MessagesState).add_node(ask).add_edge(START, "ask").compile(checkpointer=SkeinSaver(space))

    return lambda turn, **settings: atake_turn(space, turn, graph, "chat", {"messages": []}, **settings)


async def main() -> None:
    take_turn = globals()[sys.argv[1].replace("-", "_")]()
    asked: list[str] = []
    events: list[object] = []

    async def attempt(name: str, if_busy: str = "wait") -> str:
        """Works on a turn once. Returns its state, or the task for which it waits."""
        other = None
        with suppress(Later, RejectedError), space.tasks.begin(name) as task:
            try:
                await take_turn(task, if_busy=if_busy, on_event=events.append)
            except Later as later:
                other = later.blocked_by
                raise
        return other or space.tasks.get(name).state

    async def agree(name: str, found: str) -> str:
        while found.startswith("question/"):
            asked.append(space.tasks.get(found).summary)
            space.tasks.decide(found, "yes")
            found = await attempt(name)
        return found

    first = await attempt("turn/1")
    states = [await attempt("turn/2"), await attempt("turn/3", "refuse"), await agree("turn/1", first)]
    await attempt("turn/2")
    states += [await agree("turn/4", await attempt("turn/4", "interrupt")), space.tasks.get("turn/2").state]
    open = [task.id for task in space.tasks.list(state="escalated")]
    is_right = len(asked) == 2 * len(orders) and paid == 2 * orders and events and not open
    is_right = is_right and states == ["turn/1", "cancelled", "done", "done", "cancelled"]
    if not is_right:
        print(f"asked {asked}, paid {paid}, states {states}, {len(events)} events, open questions {open}")
    print(json.dumps({"passed": int(is_right), "failed": int(not is_right), "leftOut": {}}))


asyncio.run(main())
