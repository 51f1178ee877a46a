"""OpenAI Agents SDK: `SkeinSession` stores a conversation in a space."""

from typing import Any, Unpack

from . import AsyncSpace, AsyncTask, Space, Task
from ._conversations import ConversationPurge
from ._scope import PurgeOptions
from .log import AsyncLog
from .turns import IfBusy, Listener, may_call, notify, taking_turn
from .versions import check_framework

check_framework("openai")

from agents import Agent, Runner, RunState, SessionABC, SessionSettings  # noqa: E402
from agents.memory.session_settings import coerce_session_settings  # noqa: E402


class SkeinSession(SessionABC):
    """The items of each `add_items` call stay together, even if two agents write concurrently."""

    def __init__(
        self,
        space: Space | AsyncSpace,
        session_id: str,
        *,
        session_settings: SessionSettings | dict[str, Any] | None = None,
    ) -> None:
        self.session_id = session_id
        self.session_settings = coerce_session_settings(session_settings or {})
        self.log = AsyncLog(space, session_id, framework="openai-agents")
        self._space = space

    async def get_items(self, limit: int | None = None) -> list[Any]:
        settings = self.session_settings
        return await self.log.last(limit if limit is not None or settings is None else settings.limit)

    async def add_items(self, items: list[Any]) -> None:
        await self.log.append(items)

    async def pop_item(self) -> Any:
        return await self.log.pop()

    async def clear_session(self) -> None:
        await self.log.clear()

    async def purge(self, **options: Unpack[PurgeOptions]) -> ConversationPurge:
        """Erases the session and the tasks of its turns from every node. See `Space.purge`."""
        return await self.log.purge(**options)

    async def take_turn(
        self,
        task: Task | AsyncTask,
        agent: Agent[Any],
        input: str | list[Any],
        *,
        if_busy: IfBusy = "wait",
        on_event: Listener | None = None,
        **settings: Any,
    ) -> Any:
        """
        Runs an agent within a task, resuming where an earlier worker stopped, and returns its answer. A tool that
        requires approval raises a question in the console, and the task occupies no worker until it is answered. Items
        are added to the conversation only when the turn completes, so an abandoned turn leaves it unchanged. `settings`
        such as `context` and `max_turns` are passed to `Runner.run`. With `on_event`, the model's responses are
        streamed.
        """
        # The turn has its own log, whose last item is the final answer or the run state at a pending approval.
        turn = AsyncLog(self._space, self.session_id, task.id, framework="openai-agents")
        async with taking_turn(self._space, task, f"{self.log.path}turn", if_busy):
            while True:
                last = await turn.last(1)
                step: Any = last[0] if last else {}
                if "answer" in step:
                    await self.log.append(step["items"], once=task.id)
                    return step["answer"]
                if step:
                    earlier = step["earlier"]
                    state = await RunState.from_json(agent, step["state"], context_deserializer=lambda _: None)
                    for item in state.get_interruptions():
                        is_approved = may_call(
                            self._space, task, [step, item.call_id], str(item.name), str(item.arguments)
                        )
                        state.approve(item) if await is_approved else state.reject(item)
                    run_input: Any = state
                else:
                    before = await self.get_items()
                    new = [{"role": "user", "content": input}] if isinstance(input, str) else input
                    earlier, run_input = len(before), [*before, *new]
                if on_event is None:
                    result: Any = await Runner.run(agent, run_input, **settings)
                else:
                    result = Runner.run_streamed(agent, run_input, **settings)
                    async for event in result.stream_events():
                        await notify(on_event, event)
                if result.interruptions:
                    saved = result.to_state().to_json(context_serializer=_without_context)
                    step = {"state": saved, "earlier": earlier}
                else:
                    output = result.final_output
                    answer = output.model_dump(mode="json") if hasattr(output, "model_dump") else output
                    step = {"answer": answer, "items": result.to_input_list()[earlier:]}
                await turn.append([step])


def _without_context(_context: object) -> dict[str, Any]:
    """A context may hold functions and connections, so it is not saved. The next run supplies its own."""
    return {}
