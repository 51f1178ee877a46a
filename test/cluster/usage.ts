/** Measures the live data of a fleet through its API, and the memory and disk that each node uses for it. */
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { SkeinClient } from '../../packages/client/index.ts'
import type { Sample, Usage } from './checks/resources.ts'
import type { TestCluster } from './cluster.ts'
import { listTasks } from './lasting.ts'
import type { TestMember } from './member.ts'

/** `reader` is the node that lists the data. */
export async function sample({ members }: TestCluster, reader: TestMember): Promise<Sample> {
  const nodes: Usage[] = []
  // One after another, because a collection stalls its node.
  for (const member of members) nodes.push(await usageOf(member))
  return { ...(await liveData(reader.handle)), nodes }
}

async function usageOf(member: TestMember): Promise<Usage> {
  const { index: node, run, dataDir } = member
  const metrics = await (await fetch(`${member.url}/metrics`)).text()
  const documentBytes = Number(/^skein_document_cache_bytes (\S+)/m.exec(metrics)?.[1] ?? 0)
  const files = readdirSync(dataDir, { recursive: true, encoding: 'utf8' })
  // A compaction may remove a file meanwhile.
  const sizes = files.map((file) => statSync(join(dataDir, file), { throwIfNoEntry: false })?.size ?? 0)
  const diskBytes = sizes.reduce((sum, size) => sum + size, 0)
  return { node, run, documentBytes, diskBytes, ...(await member.measureMemory()) }
}

async function liveData(client: SkeinClient): Promise<Omit<Sample, 'nodes'>> {
  const spaces = await client.spaces()
  let [records, liveBytes] = [0, 0]
  const add = (item: unknown, count = 1): void => {
    records += count
    liveBytes += JSON.stringify(item).length
  }
  for (const { name: space } of spaces) {
    for await (const entry of client.space(space).entries())
      add(entry, Array.isArray(entry.value) ? entry.value.length : 1)
    for (const state of ['open', 'closed'] as const) {
      for await (const { sides, decisions } of client.conflicts.list({ space, state })) add({ sides, decisions })
    }
    for (const task of Object.entries(await listTasks(client, space))) add(task)
  }
  return { spaces: spaces.length, records, liveBytes }
}
