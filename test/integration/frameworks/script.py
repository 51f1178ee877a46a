"""Scripted models in the place of the real ones. Each refunds the order in the question, and reports it."""

import json
import re
from uuid import uuid4


def order_in(text: str) -> str:
    return re.search(r"\d+", text)[0]


def openai() -> None:
    from agents import Model, ModelResponse, MultiProvider, Usage, set_tracing_disabled
    from openai.types.responses import ResponseFunctionToolCall, ResponseOutputMessage, ResponseOutputText

    class Script(Model):
        async def get_response(self, system_instructions, input, *others, **more):
            last = input[-1]
            if last.get("type") == "function_call_output":
                text = ResponseOutputText(type="output_text", text=f"Done: {last['output']}", annotations=[])
                about = {"id": uuid4().hex, "type": "message", "role": "assistant", "status": "completed"}
                item = ResponseOutputMessage(**about, content=[text])
            else:
                about = {"type": "function_call", "call_id": uuid4().hex, "name": "refund"}
                item = ResponseFunctionToolCall(**about, arguments=json.dumps({"order": order_in(last["content"])}))
            return ModelResponse(output=[item], usage=Usage(), response_id=None)

        def stream_response(self, *others, **more):
            raise NotImplementedError

    set_tracing_disabled(True)
    MultiProvider.get_model = lambda _provider, _name: Script()


def adk() -> None:
    from google.adk.models import BaseLlm, LLMRegistry, LlmResponse
    from google.genai.types import Content, FunctionCall, Part

    class Script(BaseLlm):
        @classmethod
        def supported_models(cls):
            return [r"gemini-.*"]

        async def generate_content_async(self, request, stream=False):
            last = request.contents[-1].parts[-1]
            if last.function_response:
                part = Part(text=f"Done: {last.function_response.response['result']}")
            else:
                part = Part(function_call=FunctionCall(name="refund", args={"order": order_in(last.text)}))
            yield LlmResponse(content=Content(role="model", parts=[part]))

    LLMRegistry.register(Script)


def pydantic_ai() -> None:
    from pydantic_ai import models
    from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
    from pydantic_ai.models.function import FunctionModel

    def script(messages, _info):
        last = messages[-1].parts[-1]
        if last.part_kind == "tool-return":
            return ModelResponse(parts=[TextPart(f"Done: {last.content}")])
        return ModelResponse(parts=[ToolCallPart("refund", {"order": order_in(last.content)})])

    models.infer_model = lambda *_, **__: FunctionModel(script)


def claude() -> None:
    """The SDK starts another program, which needs an account. Here it only writes and reads its transcript."""
    import claude_agent_sdk

    async def query(*, prompt, options):
        key = {"project_key": "shop", "session_id": options.resume or "s-1"}
        before = await options.session_store.load(key) or []
        await options.session_store.append(key, [{"type": "user", "uuid": uuid4().hex, "text": prompt}])
        about = {"subtype": "success", "duration_ms": 1, "duration_api_ms": 1, "is_error": False, "num_turns": 1}
        result = f"{len(before)} messages before"
        yield claude_agent_sdk.ResultMessage(**about, session_id=key["session_id"], result=result)

    claude_agent_sdk.query = query


def langgraph() -> None:
    """Graphs have no default model."""
