"""Durable tasks, which are reassigned to another worker until they are done."""

from __future__ import annotations

import logging
import threading
import time
from asyncio import CancelledError
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import Any
from uuid import uuid4

from .http import JSON, Request, SkeinError, Stop, Stopped, omit_none, path
from .nodes import Nodes

log = logging.getLogger("skein_client")

# Delay before a task retries after finding its budget exhausted, in case more has been granted. Untuned.
EMPTY_BUDGET_MS = 60_000
# The same delay if the budget has enough, and the node has requested the rights from its peers.
MISSING_RIGHTS_MS = 5_000


class RejectedError(Exception):
    """
    Raise this in an effect that certainly did not happen, for example because the provider rejected the call. With
    `non_retryable`, a retry would be rejected too, so the task is cancelled without being escalated.
    """

    def __init__(self, *args: object, non_retryable: bool = False) -> None:
        super().__init__(*args)
        self.non_retryable = non_retryable


class Unknown(Exception):
    """Raise this in an effect whose outcome cannot be determined. The task is escalated to an operator."""


class Later(Exception):
    """Raise this to postpone a task for which nothing was done. The attempt is not counted."""

    def __init__(
        self,
        ms: int,
        *,
        blocked_by: str | None = None,
        was_not_found: bool = False,
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(f"retry in {ms} ms")
        self.ms = ms
        self.blocked_by = blocked_by
        """The task does not become ready until the task with this id has finished."""
        self.settings = settings
        """The worker's requirements, if they differ from `task.settings`."""
        self.was_not_found = was_not_found
        """A lookup at the provider did not find the resource."""


class Attempt:
    """One attempt at a task, as assigned to a worker."""

    def __init__(self, taken: Mapping[str, Any]) -> None:
        self._taken = taken
        self.id: str = taken["id"]
        self.attempt: str = taken["attempt"]
        self.input: Any = taken["input"]
        self.context: Any = taken.get("context")
        """What the caller that added the task observed."""
        self.fence: int = taken["fence"]
        """The fencing token, which increases with each attempt. Pass it to systems that can reject a stale one."""
        self.lease_ms: int = taken["leaseMs"]
        self.previous_attempts: list[dict[str, Any]] = taken["previousAttempts"]
        """Earlier attempts, with their errors and notes."""
        self.idempotency_key: str = taken["idempotencyKey"]
        """The key to pass with every mutating call, so that the provider can deduplicate it."""
        self.settings: dict[str, Any] = taken.get("settings", {})
        """The settings in the task's record: `effect`, `approve`, `spend` and `undo`."""
        self.is_doubtful: bool = taken.get("isDoubtful", False)
        """An earlier attempt may have taken effect, and the key does not protect against that. Check before acting."""
        self.is_accepted: bool = taken.get("isAccepted", False)
        """The provider has accepted an earlier call. Check for its result, and do not call again."""
        self.has_waited: bool = taken.get("hasWaited", False)
        """The last check did not find the resource at the provider, and the visibility delay has passed since."""


class Task(Attempt):
    """
    A task that this worker has taken. Inside `with task:`, heartbeats renew its lease. An exception fails the attempt.
    If the block ends without an exception or a call of `finish`, the task is done with the result None. If another
    worker has taken over the task, the block fails with `stale_fence`.
    """

    def __init__(self, nodes: Nodes, space: str, taken: Mapping[str, Any]) -> None:
        super().__init__(taken)
        self._nodes = nodes
        self._space = space
        self._exited = threading.Event()
        self._loss: SkeinError | None = None
        self.is_over = False
        """The attempt has ended, or another worker has taken over the task. The worker should stop."""
        self.on_lost: Callable[[], object] = lambda: None
        """Called from another thread when another worker has taken over the task."""

    def note(self, note: JSON) -> None:
        """Leaves a note for the next worker, should this one die."""
        self._post("heartbeat", note=note)

    def write(self, operations: Sequence[Mapping[str, Any]], *, based_on: Mapping[str, str] | None = None) -> None:
        """
        Writes in one transaction, which fails with `stale_fence` if another worker has taken over the task. `based_on`
        is as in `Space.transact`.
        """
        versions = omit_none(basedOn=dict(based_on or {}) or None)
        self._post("write", operations=list(operations), request=uuid4().hex, **versions)

    def finish(
        self,
        result: JSON = None,
        *,
        receipt: str | None = None,
        operations: Sequence[Mapping[str, Any]] = (),
        based_on: Mapping[str, str] | None = None,
    ) -> None:
        """Completes the task. For an effect, `receipt` is the provider's id for the created resource."""
        writes = omit_none(operations=list(operations) or None, basedOn=dict(based_on or {}) or None)
        self._end(result=result, **omit_none(receipt=receipt), **writes)

    def found(self, result: JSON = None, *, receipt: str | None = None) -> None:
        """Like `finish`, for a resource that an earlier attempt had already created at the provider."""
        self._end(result=result, isFound=True, **omit_none(receipt=receipt))

    def fail(self, error: BaseException) -> None:
        """Ends the attempt with an error. For an effect, only `RejectedError` proves that nothing happened."""
        message = str(error) or type(error).__name__
        if isinstance(error, Later):
            was_not_found = error.was_not_found or None
            fields = omit_none(blockedBy=error.blocked_by, wasNotFound=was_not_found, settings=error.settings)
            self._end(laterMs=error.ms, **fields)
        elif isinstance(error, Unknown):
            self._end(error=message, isUnknown=True)
        elif isinstance(error, RejectedError):
            self._end(error=message, isRejected=True, **omit_none(isNonRetryable=error.non_retryable or None))
        elif isinstance(error, SkeinError) and error.code == "budget_exceeded" and "effect" not in self.settings:
            # The task is not at fault, so it waits without using up an attempt.
            is_enough = error.details.get("inFleet", 0) >= error.details.get("asked", 1)
            self._end(error=message, laterMs=MISSING_RIGHTS_MS if is_enough else EMPTY_BUDGET_MS)
        else:
            self._end(error=message)

    def __enter__(self) -> Task:
        threading.Thread(target=self._renew, name=f"lease of {self.id}", daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if not self.is_over:
                self.finish() if error is None else self.fail(error)
            elif self._loss is not None and error is None:
                raise self._loss
        finally:
            self._exited.set()

    def _renew(self) -> None:
        while not self._exited.wait(self.lease_ms / 3000):
            try:
                self._post("heartbeat")
            except SkeinError as failure:
                log.warning("%s: the lease was not renewed: %s", self.id, failure)
                if self.is_over:
                    return

    def _end(self, **outcome: Any) -> None:
        self._post("finish", **outcome)
        self.is_over = True

    def _post(self, operation: str, **body: Any) -> None:
        request = {"task": self.id, "attempt": self.attempt, **body}
        try:
            self._nodes.write(self._space, path("tasks", self._space, operation), request)
        except SkeinError as error:
            if error.code == "stale_fence" and not self.is_over:
                self._loss = error
                self.is_over = True
                self.on_lost()
            raise


class Tasks:
    """The task queue of a space."""

    def __init__(self, nodes: Nodes, space: str) -> None:
        self._nodes = nodes
        self._space = space

    def add(
        self,
        task: str,
        input: JSON = None,
        *,
        effect: Mapping[str, Any] | None = None,
        after: Sequence[str] | None = None,
        priority: int | None = None,
        attempts: int | None = None,
        **more: JSON,
    ) -> None:
        """
        Adds a task with the id `NAME/KEY`. Adding it again with the same input has no effect. `effect` describes the
        provider's capabilities: `{"idempotencyWindowMs": 86_400_000}`. `more` takes the other fields of
        docs/reference/http.md, such as `approve=True`.
        """
        fields = omit_none(effect=effect, after=after, priority=priority, attempts=attempts)
        body = {"task": task, "input": input, **fields, **more}
        self._nodes.write(self._space, path("tasks", self._space), body)

    def get(self, task: str, *, wait_ms: int = 0) -> dict[str, Any] | None:
        """Returns a task, or None. With `wait_ms`, waits until the task is done, cancelled or escalated."""
        view: dict[str, Any] | None
        view = self._nodes.find(self._space, path("tasks", self._space, task), {"waitMs": wait_ms}, wait_ms=wait_ms)
        return view

    def list(self, *, name: str | None = None, state: str | None = None) -> Iterator[dict[str, Any]]:
        """Yields tasks, for example those in the state `escalated`."""
        return self._nodes.pages(self._space, path("tasks", self._space), "tasks", omit_none(name=name, state=state))

    def decide(self, task: str, choice: str, reason: str | None = None) -> None:
        """Decides an escalated task: `retry`, `drop`, or another option of its escalation."""
        body = omit_none(task=task, choice=choice, reason=reason)
        # A decision is not retried, because the task may have been escalated for another reason by then.
        target = path("tasks", self._space, "decide")
        self._nodes.execute(Request("POST", target, body, space=self._space, is_write=True, is_retryable=False))

    def begin(self, task: str, input: JSON = None, *, lease_ms: int = 30_000, **more: JSON) -> Task | None:
        """Adds a task like `add`, and takes it. Returns None if that is not possible now."""
        body = {"task": task, "input": input, "leaseMs": lease_ms, "request": uuid4().hex, **more}
        taken = self._nodes.write(self._space, path("tasks", self._space, "begin"), body).get("task")
        return taken and Task(self._nodes, self._space, taken)

    def ask(self, question: str, text: str, options: Sequence[str] = ()) -> str:
        """
        Asks an operator a question, which appears in the console, and returns the answer. Call it within a task: until
        there is an answer it raises `Later`, so the task occupies no worker and is replayed from the start afterwards.
        Asking under the same id with a different text fails with `idempotency_conflict`.
        """
        self.add(question, ask=omit_none(question=text, options=list(options) or None))
        view = self.get(question) or {}
        if view.get("state") == "cancelled":
            raise RejectedError(view["summary"], non_retryable=True)
        if view.get("state") != "done":
            raise Later(0, blocked_by=question)
        return str(view["result"])

    def next(self, *names: str, wait_ms: int = 0, lease_ms: int = 30_000) -> Task | None:
        """Takes the next task with one of these names. Returns None if there is none within `wait_ms`."""
        body = {"names": names, "waitMs": wait_ms, "leaseMs": lease_ms, "request": uuid4().hex}
        taken = self._nodes.write(self._space, path("tasks", self._space, "next"), body, wait_ms=wait_ms).get("task")
        return taken and Task(self._nodes, self._space, taken)

    def work(
        self,
        name: str,
        do: Callable[[Task], JSON],
        *,
        find: Callable[[Task], object] | None = None,
        visibility_delay_ms: int = 5_000,
        effect: Mapping[str, Any] | None = None,
        lease_ms: int = 30_000,
        stop: Stop | None = None,
    ) -> None:
        """
        Runs tasks with this name, one at a time, until `stop` is set. The result is what `do` returns, unless `do` has
        called `task.finish`. Before an effect, `find` queries the provider and calls `task.found` if the resource
        exists; a new resource must be visible after `visibility_delay_ms`. Without `find`, a task whose earlier attempt
        may have taken effect is escalated. `effect` overrides the settings with which the task was added: for the task
        `NAME:undo`, `{"idempotencyWindowMs": 2**53 - 1}` declares the call idempotent.
        """
        stop = stop or Stop()
        while not stop.is_set():
            try:
                with stop.scope():
                    task = self.next(name, wait_ms=20_000, lease_ms=lease_ms)
            except Stopped:
                return
            except SkeinError as failure:
                # If a task was taken without a response, its lease expires and it is reassigned.
                if not failure.retryable and failure.code != "outcome_unknown":
                    raise
                log.warning("%s: %s", name, failure)
                time.sleep(1)
                continue
            if task is None:
                continue
            try:
                with task:
                    if effect is not None and task.settings.get("effect") != effect:
                        raise Later(0, settings={"effect": effect})
                    attempt(task, do, find, visibility_delay_ms)
            except (Later, CancelledError):
                pass
            except Exception as failure:
                log.warning("%s: %s: %s", task.id, type(failure).__name__, failure)


def attempt(
    task: Task, do: Callable[[Task], JSON], find: Callable[[Task], object] | None, visibility_delay_ms: int
) -> None:
    if find is not None:
        find(task)
        if not task.is_over and (task.is_accepted or (task.is_doubtful and not task.has_waited)):
            raise Later(visibility_delay_ms, was_not_found=True)
    elif task.is_doubtful or task.is_accepted:
        raise Unknown("an earlier attempt may have taken effect, and this worker cannot query the provider")
    if not task.is_over:
        result = do(task)
        if not task.is_over:
            task.finish(result)
