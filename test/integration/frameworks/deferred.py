"""Pydantic AI's own flow for approvals, with the messages in a `SkeinHistory`. Ends with a line of JSON for adapters.ts."""

import asyncio

from ours import counts, new_space, tell
from pydantic_ai import Agent, DeferredToolRequests, DeferredToolResults
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from skein_client.pydantic_ai import SkeinHistory


def model(messages, _info) -> ModelResponse:
    last = messages[-1].parts[-1]
    return ModelResponse([ToolCallPart("refund", {}) if last.part_kind == "user-prompt" else TextPart(last.content)])


agent = Agent(FunctionModel(model), output_type=[str, DeferredToolRequests])
refunds: list[str] = []


@agent.tool_plain(requires_approval=True)
def refund() -> str:
    refunds.append("order 9")
    return "refunded"


def check(name: str, found: object, expected: object) -> None:
    counts["=passed" if found == expected else "=failed"] += 1
    print(name, found)


async def main() -> None:
    space = new_space()

    async def run(prompt: str | None = None, **options):
        history = SkeinHistory(space, "bob")  # as in the next request, on any host
        result = await agent.run(prompt, message_history=await history.messages(), **options)
        await history.add(result.new_messages())
        return result

    for is_approved in (False, True):
        [call] = (await run("Refund order 9.")).output.approvals
        result = await run(deferred_tool_results=DeferredToolResults(approvals={call.tool_call_id: is_approved}))
        check("the answer", result.output == "refunded", is_approved)
        check("the history", await SkeinHistory(space, "bob").messages(), result.all_messages())
    check("the refunds", refunds, ["order 9"])

    # A call that is still pending when a task's turn goes on is abandoned.
    history, asked = SkeinHistory(space, "bob"), await run("Refund order 10.")
    await history.add(later := [ModelResponse([TextPart("Anything else?")])], "turn/1")
    check("an abandoned call", await history.messages(), [*asked.all_messages()[:-1], *later])


asyncio.run(main())
tell()
