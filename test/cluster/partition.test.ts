/** Three real `skein up` processes through a partition and a SIGKILL, over each transport. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { prng } from '../../src/base/prng.ts'
import { Cluster } from './cluster.ts'

const nodes = [0, 1, 2]
const timeoutMs = 60_000

test.for(['ws', 'libp2p'] as const)(
  'over %s, acknowledged writes survive a partition and a SIGKILL, and every node reports the conflict',
  async (transport) => {
    const home = await mkdtemp(join(tmpdir(), 'skein-cluster-'))
    const cluster = await Cluster.open({ count: nodes.length, home, chance: prng(1), transport })
    onTestFinished(async () => {
      await cluster.close()
      await rm(home, { recursive: true, force: true })
    })
    const request = async (
      node: number,
      method: string,
      path: string,
      body?: object,
    ): Promise<Record<string, unknown>> => {
      const headers = { 'skein-agent': `agent-${node}` }
      const response = await cluster.member(node).ask(method, `/v1/${path}`, { body, headers, timeoutMs })
      if (response.kind === 'answer' && response.status === 200) return response.body
      throw new Error(`${method} ${path} failed on node ${node}: ${JSON.stringify(response)}`)
    }
    const write = async (node: number, key: string, operation: object): Promise<void> => {
      expect(await request(node, 'POST', `spaces/shop/entries/${key}/ops`, operation)).toMatchObject({ durable: true })
    }
    const read = async (node: number, key: string): Promise<unknown> =>
      (await request(node, 'GET', `spaces/shop/entries/${key}`))['value']

    await Promise.all(nodes.map((node) => cluster.start(node)))
    await write(0, 'order', { type: 'record', op: 'set', fields: { status: 'new' } })
    await write(0, 'visits', { type: 'counter', op: 'incr', by: 1 })
    expect(await cluster.equalWithin(timeoutMs)).toBeUndefined()

    cluster.isolateAll()
    for (const node of nodes) {
      await write(node, 'visits', { type: 'counter', op: 'incr', by: 10 })
      await write(node, 'tags', { type: 'set', op: 'add', values: [`tag-${node}`] })
    }
    await write(0, 'order', { type: 'record', op: 'set', fields: { status: 'shipped' } })
    await write(2, 'order', { type: 'record', op: 'set', fields: { status: 'cancelled' } })

    // Only the disk of node 2 has its writes.
    await cluster.end(2, 'SIGKILL')
    await cluster.start(2)
    for (const node of nodes) expect(await read(node, 'visits'), `node ${node} is isolated`).toBe(11)

    cluster.network.heal()
    expect(await cluster.equalWithin(timeoutMs)).toBeUndefined()
    for (const node of nodes) {
      expect(await read(node, 'visits')).toBe(31)
      expect(await read(node, 'tags')).toEqual(['tag-0', 'tag-1', 'tag-2'])
      await expect
        .poll(() => request(node, 'GET', 'conflicts?space=shop'))
        .toMatchObject({ conflicts: [{ rule: 'field', keys: ['order'] }] })
      expect(cluster.member(node).crashes).toEqual([])
    }
  },
)
