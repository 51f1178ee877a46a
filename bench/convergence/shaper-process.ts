/**
 * Shapes all links of one fleet. It is a separate process, so that it works the same for every system and its
 * processor time is not counted for any of them.
 */
import { readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { healthyLink } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { processOf } from './dialler.ts'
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

/** Competitors cannot be made to dial one proxy for each pair of parties, so the kernel must identify the dialler. */
function partyOf({ remotePort = 0, localPort = 0 }: Socket): number | undefined {
  const families = pids.map((of) => of.flatMap((pid) => [pid, ...startedBy(pid)]))
  const pid = processOf(remotePort, localPort, families.flat())
  const party = families.findIndex((of) => pid !== undefined && of.includes(pid))
  return party < 0 ? undefined : party
}

const proxies = new Proxies(() => random.uint32() / 2 ** 32)

async function execute(command: ShaperCommand): Promise<ShaperResponse> {
  switch (command.kind) {
    case 'open': {
      random = prng(command.seed)
      const ports: number[] = []
      for (const [party, port] of command.ports.entries()) {
        ports.push(await proxies.listen(partyOf, party))
        proxies.forward(party, port)
      }
      return { ports }
    }
    case 'pids':
      pids = command.pids
      break
    case 'rules':
      for (const { from, to, rule } of command.rules) proxies.set(from, to, { ...healthyLink, ...rule })
      break
    case 'heal':
      proxies.clear()
  }
  return { ports: [] }
}

process.on('message', (command: ShaperCommand) => {
  void execute(command).then((response) => process.send?.(response))
})
process.on('disconnect', () => process.exit(0))
