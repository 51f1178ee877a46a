"""Durable turns for Google ADK: a turn survives the failure of the host that started it."""

from typing import Any

from google.adk.runners import Runner
from google.genai.types import Content, FunctionResponse, Part

from . import AsyncSpace, AsyncTask, Space, Task
from ._texts import json_of
from .log import AsyncLog
from .turns import IfBusy, Listener, may_call, notify, taking_turn


async def take_turn(
    space: Space | AsyncSpace,
    task: Task | AsyncTask,
    runner: Runner,
    user_id: str,
    session_id: str,
    message: str | Content,
    *,
    if_busy: IfBusy = "wait",
    on_event: Listener | None = None,
    **settings: Any,
) -> str:
    """
    Runs an agent within a task, resuming where an earlier worker stopped, and returns its answer. A tool that requires
    confirmation raises a question in the console, and the task occupies no worker until it is answered. `settings` such
    as `run_config` are passed to `runner.run_async`, and `on_event` receives what it yields.
    """
    names: Any = {"user_id": user_id, "session_id": session_id}
    service, app = runner.session_service, runner.app_name
    resumability = runner.resumability_config
    async with taking_turn(space, task, f"{AsyncLog(space, app, user_id, session_id).path}turn", if_busy):
        while True:
            session = await service.get_session(app_name=app, **names) or await service.create_session(
                app_name=app, **names
            )
            events = [event for event in session.events if event.content]
            starts = [index for index, event in enumerate(events) if event.actions.state_delta.get("turn") == task.id]
            events = events[starts[0] :] if starts else []
            answered = {response.id for event in events for response in event.get_function_responses()}
            calls = [call for event in events for call in event.get_function_calls() if call.id not in answered]
            confirmations = [call for call in calls if call.name == "adk_request_confirmation"]
            arguments: dict[str, Any] = {}
            if not events:
                new = Content(parts=[Part(text=message)]) if isinstance(message, str) else message
                arguments = {"state_delta": {"turn": task.id}, "new_message": new}
            elif confirmations:
                arguments = {
                    "new_message": Content(parts=[await _confirm(space, task, call) for call in confirmations])
                }
            elif events[-1].is_final_response():
                parts: Any = events[-1].content and events[-1].content.parts
                return "".join(part.text or "" for part in parts)
            elif resumability and resumability.is_resumable:
                arguments = {"invocation_id": events[-1].invocation_id}
            async for event in runner.run_async(**names, **arguments, **settings):
                await notify(on_event, event)


async def _confirm(space: Space | AsyncSpace, task: Task | AsyncTask, call: Any) -> Part:
    original = call.args["originalFunctionCall"]
    is_approved = await may_call(space, task, call.id, original["name"], json_of(original["args"]))
    return Part(function_response=FunctionResponse(id=call.id, name=call.name, response={"confirmed": is_approved}))
