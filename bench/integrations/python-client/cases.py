"""The measurements of suite.ts. Its arguments are the name of a case, and that case's arguments as JSON."""

import asyncio
import json
import os
import sys
import time
from itertools import count

from redis.asyncio import Redis
from skein_client import connect_async


async def measure(write, keys, coroutines, duration_s):
    """Each coroutine awaits one write of a new key at a time."""
    written = 0

    async def work():
        nonlocal written
        while time.perf_counter() < start + duration_s:
            await write(f"k{next(keys)}", {"v": "x" * 100, "t": time.time()})
            written += 1

    start, processor_start = time.perf_counter(), time.process_time()
    await asyncio.gather(*(work() for _ in range(coroutines)))
    return {
        "perSecond": written / (time.perf_counter() - start),
        "processorMs": 1000 * (time.process_time() - processor_start) / written,
    }


async def writes(node, redis_socket, coroutines, rounds, duration_s):
    async with connect_async(node) as client, Redis(unix_socket_path=redis_socket, max_connections=coroutines) as redis:
        space = client.space("bench")
        contenders = {
            "skein": lambda key, fields: space.record(key).set(fields),
            "redis": lambda key, fields: redis.hset(key, mapping=fields),
        }
        keys = count()
        results = []
        for turn in range(1 + rounds):
            order = sorted(contenders, reverse=turn % 2 == 1)
            results.append({name: await measure(contenders[name], keys, coroutines, duration_s) for name in order})
        # The first round opens the connections, and warms up the daemon.
        return results[1:]


async def threads(node, coroutines):
    """Counts the threads of the process while each coroutine waits on a watch that has delivered an event."""
    async with connect_async(node) as client:
        space = client.space("bench")
        delivered = asyncio.Queue()

        async def follow(record):
            async with record.watch() as changes:
                await record.set({"at": time.time()})
                async for event in changes:
                    delivered.put_nowait(event)

        followers = [asyncio.create_task(follow(space.record(f"w{at}"))) for at in range(coroutines)]
        for _ in followers:
            await asyncio.wait_for(delivered.get(), 60)
        return len(os.listdir("/proc/self/task"))


case = {"writes": writes, "threads": threads}[sys.argv[1]]
print(json.dumps(asyncio.run(case(*json.loads(sys.argv[2])))))
