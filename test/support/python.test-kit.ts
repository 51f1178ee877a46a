/** The Python of the tests, and an interpreter with the client, which a test drives line by line. */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

/** The virtual environment that `install_tools` of .ci/tools.sh creates. */
const environmentDir = join(homedir(), '.cache/skein-tools/python')

/** The interpreter that has the packages of clients/python/tests/requirements.txt. */
export const pythonCommand: string = join(environmentDir, 'bin/python')
export const hasPython: boolean = existsSync(join(environmentDir, 'requirements.txt'))
export const pythonClientDir: string = join(import.meta.dirname, '../../clients/python')

/** The variables with which Python imports the client from its sources, and none that name a node. */
export const pythonEnvironment: Readonly<Record<string, string | undefined>> = {
  PATH: process.env['PATH'],
  PYTHONPATH: pythonClientDir,
  PYTHONDONTWRITEBYTECODE: '1',
}

/** Runs each line of its input, and prints the value of an expression or the `SkeinError` that the line raises. */
const interpreter = `
import asyncio, json, sys, threading, time
from skein_client import *
for line in sys.stdin:
    source = json.loads(line)
    try: code = compile(source, "test", "eval")
    except SyntaxError: code = compile(source, "test", "exec")
    try: print(json.dumps(eval(code), default=lambda result: result.to_dict()), flush=True)
    except SkeinError as error: print(json.dumps({"code": error.code, "message": str(error)}), flush=True)`

type Python = ((source: string) => Promise<unknown>) & Disposable

export function python(environment: Readonly<Record<string, string>> = {}): Python {
  const env = { ...pythonEnvironment, ...environment }
  const child = spawn(pythonCommand, ['-c', interpreter], { env, stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const run = async (source: string): Promise<unknown> => {
    child.stdin.write(`${JSON.stringify(source)}\n`)
    const line = await lines.next()
    if (line.done === true) throw new Error(`Python exited in: ${source}`)
    return JSON.parse(line.value)
  }
  return Object.assign(run, { [Symbol.dispose]: () => void child.kill('SIGKILL') })
}
