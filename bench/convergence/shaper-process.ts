/**
 * Shapes all links of one fleet. It is a separate process, so that it works the same for every system and its
 * processor time is not counted for any of them.
 */
import { readFileSync } from 'node:fs'
import { Proxies, clear } from '../../test/cluster/proxy.ts'
import { processOf } from '../../test/cluster/dialler.ts'
import { prng } from '../../src/base/prng.ts'
import type { ShaperResponse, ShaperCommand } from './shaper.ts'

/** The processes of each party. */
let pids: readonly (readonly number[])[] = []
let random = prng(1)

/** A daemon may dial before the benchmark has learnt its process id. */
function startedBy(pid: number): number[] {
  try {
    return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').split(' ').map(Number).filter(Boolean)
  } catch {
    return []
  }
}

const proxies = new Proxies(
  (port, localPort) => {
    const families = pids.map((of) => of.flatMap((pid) => [pid, ...startedBy(pid)]))
    const pid = processOf(port, localPort, families.flat())
    const party = families.findIndex((of) => pid !== undefined && of.includes(pid))
    return party < 0 ? undefined : party
  },
  () => random.uint32() / 2 ** 32,
)

async function execute(command: ShaperCommand): Promise<ShaperResponse> {
  switch (command.kind) {
    case 'open': {
      random = prng(command.seed)
      const ports: number[] = []
      for (const [party, port] of command.ports.entries()) {
        await proxies.open(party, port)
        proxies.up(party, true)
        ports.push(Number(new URL(proxies.place(party).advertise).port))
      }
      return { ports }
    }
    case 'pids':
      pids = command.pids
      break
    case 'rules':
      for (const { from, to, rule } of command.rules) proxies.set(from, to, { ...clear, ...rule })
      break
    case 'heal':
      proxies.heal()
  }
  return { ports: [] }
}

process.on('message', (command: ShaperCommand) => {
  void execute(command).then((response) => process.send?.(response))
})
process.on('disconnect', () => process.exit(0))
