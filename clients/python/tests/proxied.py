"""
Makes the calls of test/support/python-proxy.ts on the public API, so that tests written in TypeScript also run against
both Python clients. It translates only what docs/reference/python.md lists under "What differs".
"""

import asyncio
import inspect
import itertools
import json
import keyword
import math
import os
import re
import sys
import threading
import traceback
from annotationlib import Format
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, datetime
from functools import cache, partial
from typing import Literal

import skein_client as skein

objects = {"module": skein}
"""What the test refers to, by id."""
tasks = {}
replies = {}
numbers = itertools.count()
output = threading.Lock()


def send(**message):
    line = json.dumps(message)
    with output:
        print(line, flush=True)


@cache
def snake_case(name):
    name = re.sub("[A-Z]", lambda match: f"_{match[0].lower()}", name)
    return f"{name}_" if keyword.iskeyword(name) else name


@cache
def camel_case(name):
    return re.sub("_(.?)", lambda match: match[1].upper(), name)


def keywords_of(options):
    return {snake_case(name): value for name, value in options.items() if value is not skein.REMOVE}


# Arguments


def decode(value, is_blocking):
    if isinstance(value, list):
        return [decode(item, is_blocking) for item in value]
    if not isinstance(value, dict):
        return value
    match value:
        case {"$": "undefined"}:
            return skein.REMOVE
        case {"$": "infinity"}:
            return math.inf
        case {"$": "date", "ms": ms}:
            return datetime.fromtimestamp(ms / 1000, UTC)
        case {"$": "bytes", "base64": text}:
            return b64decode(text)
        case {"$": "definition", "json": text}:
            return definition_of(text)
        case {"$": "listener", "id": id}:
            return lambda event: send(listener=id, event={"kind": event.kind, "node": event.node})
        case {"$": "function", "id": id}:
            return partial(call_back if is_blocking else call_back_async, id)
        case {"$": "transaction", "calls": calls}:
            return partial(stage, calls, is_blocking)
        case {"$": "transaction", "id": id}:
            return partial(lend if is_blocking else lend_async, id)
    return {name: decode(field, is_blocking) for name, field in value.items()}


@cache
def definition_of(text):
    options = keywords_of(json.loads(text))
    if "schemas" in options:
        options["schemas"] = {prefix: model_of(schema) for prefix, schema in options["schemas"].items()}
    return skein.define_space(**options)


def model_of(schema):
    """Supports flat objects of strings, numbers and enums."""
    from pydantic import create_model

    fields = {}
    for name, field in schema["properties"].items():
        kind = Literal[tuple(field["enum"])] if "enum" in field else {"string": str, "number": float}[field["type"]]
        fields[name] = (kind, ... if name in schema["required"] else None)
    return create_model("Model", **fields)


def ask(function, arguments):
    id = next(numbers)
    reply = replies[id] = Future()
    send(function=function, reply=id, arguments=[*map(encode_optional, arguments)])
    return reply


def returned(value):
    result = decode(value, False)
    return None if result is skein.REMOVE else result


def call_back(function, *arguments):
    return returned(ask(function, arguments).result())


async def call_back_async(function, *arguments):
    return returned(await asyncio.wrap_future(ask(function, arguments)))


def stage(calls, is_blocking, tx):
    for call in calls:
        follow(tx if call["root"] == "tx" else objects[call["root"]], call["steps"], is_blocking)
    return tx.receipt


def lend(function, tx):
    """Lets a function of the test make the calls of one run."""
    objects[id := str(next(numbers))] = tx
    call_back(function, id)
    return tx.receipt


async def lend_async(function, tx):
    objects[id := str(next(numbers))] = tx
    await call_back_async(function, id)
    return tx.receipt


def follow(target, steps, is_blocking):
    """A step reads an attribute, and calls it if it has arguments."""
    for name, *arguments in steps:
        target = getattr(target, snake_case(name))
        if arguments:
            target = apply(target, decode(arguments[0], is_blocking))
    return target


def apply(method, arguments):
    """A last argument that is an object becomes keywords, unless the method takes a value in its place."""
    while arguments and arguments[-1] is skein.REMOVE:
        arguments.pop()
    if arguments and isinstance(arguments[-1], dict) and not takes_value(method, len(arguments) - 1):
        return method(*arguments[:-1], **keywords_of(arguments[-1]))
    return method(*arguments)


def takes_value(method, position):
    signature = inspect.signature(method, annotation_format=Format.STRING)
    for at, parameter in enumerate(signature.parameters.values()):
        if parameter.kind is parameter.VAR_POSITIONAL or at == position:
            is_positional = parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.VAR_POSITIONAL)
            return is_positional and re.match("Value|Fields|Mapping|.*Updater", str(parameter.annotation)) is not None
    return False


# Results

KINDS = {
    "client": (skein.Client, skein.AsyncClient),
    "watch": (skein.Watch, skein.AsyncWatch),
    "receipt": (skein.Receipt, skein.AsyncReceipt),
    "read": (skein.RecordRead, skein.Row, skein.AsyncRecordRead, skein.AsyncRow),
}
attribute_names = {}


def encode(value):
    if value is None or type(value) in (str, int, float, bool):
        return value
    if isinstance(value, bytes):
        return {"$": "bytes", "base64": b64encode(value).decode()}
    if isinstance(value, list):
        return [encode(item) for item in value]
    if isinstance(value, dict):
        return {name: encode(field) for name, field in value.items()}
    for kind, classes in KINDS.items():
        if isinstance(value, classes):
            objects[id := str(next(numbers))] = value
            return {"$": kind, "id": id, "fields": attributes_of(value)}
    return attributes_of(value)


def encode_optional(value):
    return {"$": "undefined"} if value is None else encode(value)


def attributes_of(result):
    """Reads a result as a program would. None stands for undefined, unless the node has sent null."""
    if type(result) not in attribute_names:
        public = (name for name in dir(result) if not name.startswith("_") and not hasattr(int, name))
        attribute_names[type(result)] = [name for name in public if not callable(getattr(result, name))]
    fields = {camel_case(name): getattr(result, name) for name in attribute_names[type(result)]}
    sent = result.to_dict() if hasattr(result, "to_dict") and fields.get("exists") is not False else {}
    return {name: encode(field) for name, field in fields.items() if field is not None or name in sent}


# Calls


async def outcome_of(call, is_blocking):
    """With the blocking client, this never suspends."""
    target, steps = objects[call["root"]], call["steps"]
    name, arguments = steps[-1]
    if name == "next" and isinstance(target, KINDS["watch"]):
        return next(target, None) if is_blocking else await anext(target, None)
    if name == "hold":
        work = decode(arguments[0], is_blocking)
        holding = follow(target, [*steps[:-1], [name, arguments[1:]]], is_blocking)
        if is_blocking:
            with holding as hold:
                return work(None, hold.fence, hold.without_turn)
        async with holding as hold:
            return await work(None, hold.fence, hold.without_turn)
    result = follow(target, steps, is_blocking)
    if isinstance(result, KINDS["watch"]):
        return result
    if is_blocking:
        return list(result) if isinstance(result, Iterator) else result
    if isinstance(result, AsyncIterator):
        return [item async for item in result]
    return await result if inspect.isawaitable(result) else result


async def answer(call, is_blocking):
    try:
        result = await outcome_of(call, is_blocking)
        is_buffered = isinstance(objects[call["root"]], (skein.Transaction, skein.AsyncTransaction))
        if is_buffered and isinstance(result, KINDS["receipt"]):
            result = None
        send(id=call["id"], result=encode_optional(result))
    except skein.SkeinError as error:
        send(id=call["id"], error={"code": error.code, "message": error.message, "details": encode(error.details)})
    except Exception:
        send(id=call["id"], error={"message": traceback.format_exc()})


def answer_in_order(calls):
    for call in calls:
        next(answer(call, True).__await__(), None)


def start(calls):
    for call in calls:
        tasks[call["id"]] = asyncio.create_task(answer(call, False))
        tasks[call["id"]].add_done_callback(partial(ended, call["id"]))


def ended(id, task):
    del tasks[id]
    if task.cancelled():
        send(id=id, error={"code": "outcome_unknown", "message": "the call was cancelled"})


def cancel(id):
    if id in tasks:
        tasks[id].cancel()


def main():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    threads = ThreadPoolExecutor(256)
    for line in sys.stdin:
        match json.loads(line):
            case {"form": "blocking", "calls": calls}:
                threads.submit(answer_in_order, calls)
            case {"form": "asyncio", "calls": calls}:
                loop.call_soon_threadsafe(start, calls)
            case {"cancel": id}:
                loop.call_soon_threadsafe(cancel, id)
            case {"reply": id, "result": result}:
                replies.pop(id).set_result(result)
            case {"reply": id, "error": message}:
                replies.pop(id).set_exception(RuntimeError(message))
    # Threads that still wait for a node must not outlive the test.
    os._exit(0)


if __name__ == "__main__":
    main()
