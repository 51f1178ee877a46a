/** `skein cluster`: lets a test in another language drive `cluster()`. Python's fixtures use it. */
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { asFields, SkeinError, tryParseJson } from '@skein/core/base'
import { socketPath } from '@skein/core/data-dir'
import type { Call, Command } from '../command.ts'

const methods = ['partition', 'heal', 'delay', 'kill', 'stop', 'restart', 'converged', 'close'] as const

export const clusterCommand: Command = {
  name: 'cluster',
  summary: 'run temporary nodes that a test in any language can partition, heal and kill',
  description:
    'Prints the addresses of the nodes as a line of JSON. Each line of input then calls a method of docs/guide/cluster-tests.md, such as `{"id":1,"method":"partition","args":[[0],[1]]}`. The response has the same `id`, and a `code` and a `message` if the call failed. The nodes and their data are removed when the input ends, or this process dies.',
  args: [{ name: 'COUNT' }],
  options: {
    arg: { placeholder: 'ARGUMENT', repeatable: true, help: 'An argument for the `skein up` of every node.' },
  },
  examples: ['skein cluster 3'],
  local: true,
  run: serveCluster,
}

async function serveCluster(call: Call): Promise<undefined> {
  const print = (fields: object): void => call.screen.line(JSON.stringify(fields))
  const { cluster } = await import('@skein/testing/cluster')
  await using fleet = await cluster(Number(call.args[0]), { processes: true, node: { args: call.texts('arg') } })
  print({ nodes: fleet.nodes.map((_, index) => socketAddressOf(join(fleet.dir, `node-${index}`, 'data'))) })

  const respond = async (line: string): Promise<void> => {
    const { id, method, args = [] } = asFields(tryParseJson(line))
    try {
      const name = methods.find((known) => known === method)
      if (name === undefined || !Array.isArray(args)) {
        throw new SkeinError('invalid_argument', `method must be one of ${methods.join(', ')}, and args an array`)
      }
      await Reflect.apply(fleet[name], fleet, args)
      print({ id })
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      print({ id, code: error.code, message: error.message })
    }
  }
  // A call that waits, such as `converged`, must not delay the end.
  for await (const line of createInterface({ input: process.stdin })) void respond(line)
  return undefined
}

/** Unlike its URL, the socket of a node stays the same across restarts, so that its clients reconnect. */
function socketAddressOf(dir: string): string {
  const path = socketPath(dir)
  if (path !== undefined) return `unix:${path}`
  throw new SkeinError('invalid_argument', `the path ${dir} is too long for a Unix socket: set TMPDIR to a shorter one`)
}
