"""OpenAI Agents SDK: `SkeinSession` stores a conversation in a space."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .asynchronous import AsyncTask, awaited
from .log import Log
from .tasks import Task
from .turns import IfBusy, Listener, begin, may_call, notify
from .versions import check_framework

check_framework("openai")

from agents import Agent, Runner, RunState, SessionABC, SessionSettings  # noqa: E402
from agents.memory.session_settings import coerce_session_settings  # noqa: E402

if TYPE_CHECKING:
    from .client import Space


class SkeinSession(SessionABC):
    """The items of each `add_items` call stay together, even if two agents write concurrently."""

    def __init__(
        self, space: Space, session_id: str, *, session_settings: SessionSettings | dict[str, Any] | None = None
    ) -> None:
        self.session_id = session_id
        self.session_settings = coerce_session_settings(session_settings or {})
        self.log = Log(space, session_id, framework="openai-agents")
        self._space = space

    def _items(self, limit: int | None = None) -> list[Any]:
        settings = self.session_settings
        return self.log.last(limit if limit is not None or settings is None else settings.limit)

    def _add(self, items: list[Any]) -> None:
        self.log.append(items)

    get_items = awaited(_items)
    add_items = awaited(_add)

    async def pop_item(self) -> Any:
        return await awaited(Log.pop)(self.log)

    async def clear_session(self) -> None:
        await awaited(Log.clear)(self.log)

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
        await begin(self._space, task, f"{self.log.path}turn", if_busy)
        # The turn has its own log, whose last item is the final answer or the run state at a pending approval.
        turn = Log(self._space, self.session_id, task.id, framework="openai-agents")
        while True:
            last = await awaited(Log.last)(turn, 1)
            step: Any = last[0] if last else {}
            if "answer" in step:
                await awaited(Log.append)(self.log, step["items"], once=task.id)
                return step["answer"]
            if step:
                earlier = step["earlier"]
                state = await RunState.from_json(agent, step["state"], context_deserializer=lambda _: None)
                for item in state.get_interruptions():
                    is_approved = may_call(self._space, task, [step, item.call_id], item.name, item.arguments)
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
                # A context may hold functions and connections, so it is not saved. The next run supplies its own.
                saved = result.to_state().to_json(context_serializer=lambda _: {})
                step = {"state": saved, "earlier": earlier}
            else:
                output = result.final_output
                answer = output.model_dump(mode="json") if hasattr(output, "model_dump") else output
                step = {"answer": answer, "items": result.to_input_list()[earlier:]}
            await awaited(Log.append)(turn, [step])
