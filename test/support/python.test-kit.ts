/** A Python interpreter with the client, which a test drives line by line. */
import { spawn, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

export const hasPython: boolean =
  spawnSync('python3', ['-c', 'import sys; sys.exit(sys.version_info < (3, 10))']).status === 0

/** Runs each line of its input, and prints the value of an expression or the `SkeinError` that the line raises. */
const interpreter = `
import asyncio, json, sys, threading, time
from skein_client import *
incr = {"type": "counter", "op": "incr", "by": 1}
for line in sys.stdin:
    source = json.loads(line)
    try: code = compile(source, "test", "eval")
    except SyntaxError: code = compile(source, "test", "exec")
    try: print(json.dumps(eval(code)), flush=True)
    except SkeinError as error: print(json.dumps({"code": error.code, "message": str(error)}), flush=True)`

type Python = ((source: string) => Promise<unknown>) & Disposable

export function python(environment: Readonly<Record<string, string>> = {}): Python {
  const path = join(import.meta.dirname, '../../clients/python')
  const env = { PATH: process.env['PATH'], PYTHONPATH: path, PYTHONDONTWRITEBYTECODE: '1', ...environment }
  const child = spawn('python3', ['-c', interpreter], { env, stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const run = async (source: string): Promise<unknown> => {
    child.stdin.write(`${JSON.stringify(source)}\n`)
    const line = await lines.next()
    if (line.done === true) throw new Error(`Python exited in: ${source}`)
    return JSON.parse(line.value)
  }
  return Object.assign(run, { [Symbol.dispose]: () => void child.kill('SIGKILL') })
}
