# Generated from _async/transactions.py by `npm run docs`. Do not edit.
"""
Optimistic transactions. Reads go to the node at once, and the writes are committed as one conditional write. If an
entry has changed meanwhile, the function runs again. `packages/client/transaction.ts` is the same in TypeScript.
"""

import math
import time
from collections.abc import Callable, Mapping
from inspect import isasyncgen, isgenerator
from typing import Any, NoReturn

from .._errors import NotFoundError, SkeinError, VersionMismatchError, error_of, invalid
from .._run import Run, unguarded
from .._scope import Scope, check_key
from .._values import JsonForm, json_of, omit_none
from . import driver
from .access import Access, Receipt, TransactionReceipt, check_durable, receipt_class_of, receipt_fields
from .retry_queue import Retries

_RETRY_TIMEOUT_S = 30.0
_MIN_RUNS = 5
"""A transaction fails once it has used up both: the time since its second run began, and the runs."""


def end_run(run: Run) -> None:
    """Waits for the rest of a function that has been called. Raises its exception if no read can have caused that."""
    if not run.has_ended:
        with run.running():
            run.result = driver.result_of(run.result)
            if isgenerator(run.result) or isasyncgen(run.result):
                raise invalid("the function of a transaction must not return a generator, whose writes would never run")
            if run.pending_reads > 0:
                raise invalid("the function of a transaction must await its reads, including update with a function")
            run.has_ended = True
    if run.failure is not None and not run.has_read:
        raise run.failure


def commit_when_current[T](
    scope: Scope, run: Run, again: Callable[[], Run], commit: Callable[[Run], driver.Pending[T]]
) -> T:
    """
    Commits the first run whose reads are current. A run that has raised or written nothing is committed too, without
    writes, so that it never declines because of a stale read. Only `version_mismatch` leads to another run, because it
    shows that nothing was applied.

    There is no backoff. The node keeps a rejected caller's place only briefly, so one that paused would starve.
    """
    end_run(run)
    if not run.has_read:
        return commit(run)
    retries, runs, end = Retries(scope), 1, math.inf
    try:
        while True:
            retries.ran(run, time.monotonic() - run.started)
            try:
                committed = commit(run)
                break
            except VersionMismatchError as error:
                if (key := run.stale_key(error)) is None:
                    raise
                if runs >= _MIN_RUNS and time.monotonic() > end:
                    raise _contended(key, runs) from error
            retries.rejected(run)
            end = min(end, time.monotonic() + _RETRY_TIMEOUT_S)
            run, runs = again(), runs + 1
            end_run(run)
        retries.committed(run)
    finally:
        retries.leave()
    if run.failure is not None:
        raise run.failure
    return committed


def _contended(key: str, runs: int) -> SkeinError:
    problem = f"nothing was written, because an entry changed during each of {runs} runs of the function, last {key}"
    advice = "read fewer entries, do slow work beforehand, or hold a claim"
    return error_of("version_mismatch", f"{problem}: {advice}", {"key": key, "runs": runs})


class _Uncommitted(dict[str, Any]):
    """The fields of a receipt before the commit."""

    def __missing__(self, name: str) -> NoReturn:
        raise invalid(f"{name} is known only after the commit: return the receipt from the function of the transaction")

    def get(self, name: str, default: object = None, /) -> Any:
        return self[name]


class BufferedAccess(Access):
    """What the handles of one run use. Every request that it cannot check at the commit is rejected."""

    def __init__(self, scope: Scope, run: Run, may_read: bool) -> None:
        super().__init__(scope)
        self.receipt = TransactionReceipt(_Uncommitted(), scope.core, scope.space)
        self._run = run
        self._may_read = may_read
        self._receipts: list[Receipt] = []

    def check_usable(self) -> None:
        self._run.check_open()

    def reject_if_buffered(self, feature: str) -> NoReturn:
        raise invalid(f"{feature} cannot be used in a transaction")

    def count_writes(self, key: str) -> int:
        return len(self._run.writes_to(key))

    def reading[T](self, read: Callable[[], driver.Pending[T]]) -> driver.Pending[T]:
        self._run.check_open()
        if not self._may_read:
            raise invalid("the transaction of a task can only write: read before it, and pass the version in based_on")
        self._run.pending_reads += 1
        return self._end_reading(read)

    def _end_reading[T](self, read: Callable[[], driver.Pending[T]]) -> T:
        try:
            return read()
        finally:
            self._run.pending_reads -= 1

    def get(self, key: str, type: str | None, **options: Any) -> dict[str, Any] | None:
        # Spending takes no turn, and what is left differs between nodes.
        if type == "budget":
            raise invalid("a budget cannot be read in a transaction: spend from it, which fails if too little is left")
        if "newest" in options or "siblings" in options:
            self._check_unwritten(key)
        writes = self._run.writes_to(key)
        entry = super().get(key, type, **options)
        if not writes:
            return entry
        agent, local = self.scope.agent, self.scope.local
        preview = self._fetch("preview", key=key, type=type, operations=writes, agent=agent, local=local)
        return {**preview, "key": key} if preview["exists"] else None

    def request(self, operation: str, /, **arguments: Any) -> Any:
        if operation == "get":
            return self._get_tracked(operation, arguments)
        if operation == "hasElement":
            writes = self._run.writes_to(arguments["key"]) or None
            return self._get_tracked(operation, {**arguments, "operations": writes, "agent": self.scope.agent})
        if operation != "readText":
            self.reject_if_buffered(operation)
        if arguments["versionName"] is not None:
            self.reject_if_buffered("version_name")
        self._check_unwritten(arguments["key"])
        self.get(arguments["key"], "text")
        return self._fetch(operation, **arguments)

    def _get_tracked(self, operation: str, arguments: Mapping[str, Any]) -> Any:
        """Each page of a large entry is a read, so pages of different states make the function run again."""
        try:
            entry = self._fetch(operation, **arguments)
        except NotFoundError:
            self._run.note_read(arguments["key"], "")
            raise
        self._run.note_read(arguments["key"], entry["version"])
        return entry

    def _fetch(self, operation: str, /, **arguments: Any) -> Any:
        with unguarded(), self._run.awaiting_node():
            return self.reading(lambda: self.send(self.scope.call(operation, **arguments)))

    def _check_unwritten(self, key: str) -> None:
        if self.count_writes(key):
            raise invalid(f"after a transaction has written {key}, it must read that entry with get()")

    def run(self, key: str, type: str, operation: str, arguments: Mapping[str, Any]) -> driver.Pending[Receipt]:
        return driver.completed(self.add(key, type, operation, arguments))

    def remove(self, key: str) -> driver.Pending[Receipt]:
        return driver.completed(self._buffer({"key": check_key(key), "op": "delete"}))

    def add(self, key: str, type: str, operation: str, arguments: Mapping[str, Any]) -> Receipt:
        encoded = json_of({**arguments, "key": check_key(key), "type": type, "op": operation})
        self.scope.check(key, type, operation, arguments, may_be_large=True)
        return self._buffer(encoded)

    def _buffer(self, write: Mapping[str, Any]) -> Receipt:
        self._run.check_open()
        receipt = receipt_class_of(write["op"])(_Uncommitted(), self.scope.core, self.scope.space)
        self._run.writes.append(JsonForm(write))
        self._receipts.append(receipt)
        return receipt

    def commit(self) -> Any:
        """Sends the run, which has ended, and completes its receipts. Returns what its function has returned."""
        run, versions = self._run, self._run.versions()
        response: dict[str, Any] = {"version": "", "changed": False, "results": [], "entries": []}
        if run.writes or versions is not None:
            condition = omit_none(basedOn=versions, retry=run.retry)
            call = self.scope.write_call("transact", operations=run.writes, **condition)
            response = check_durable(self.send(call))
        if run.failure is None:
            results = response.pop("results")
            _complete(self.receipt, {**response, "result": results})
            for receipt, result in zip(self._receipts, results):
                _complete(receipt, {**response, "result": result})
        return run.result


def _complete(receipt: Receipt, response: dict[str, Any]) -> None:
    receipt._fields = receipt_fields(type(receipt), response)  # pyright: ignore[reportPrivateUsage]
