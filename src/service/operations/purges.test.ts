import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

function filesWith(dir: string, text: string): string[] {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name !== 'LOCK')
    .map(({ parentPath, name }) => join(parentPath, name))
    .filter((path) => readFileSync(path).includes(text))
}

test('[PU7] a value of a deleted space is purged from the files of every node', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, { dir: folder.dir })
  const [a, b] = fleet.nodes
  await using served = await serveNode(a)
  const secret = randomBytes(33).toString('base64url')
  a.space('scratch').record('k').set({ secret })
  await a.synced()
  // The peer has not removed the rows of the space when the purge arrives.
  const removal = vi.spyOn(b.reclaimer, 'run').mockResolvedValue()
  await a.deleteSpace('scratch')
  await expect.poll(() => b.replica.find('scratch')).toBeUndefined()
  removal.mockRestore()
  expect(filesWith(folder.dir, secret.slice(8, 28))).not.toEqual([])

  // The purge finishes here before the peer has said that it holds the space again.
  await fleet.delay(400, { from: [1] })
  const { body } = await served.request('POST', '/v1/spaces/scratch/entries/k/purge', { body: {} })
  expect(body).toEqual({ done: [a.id, b.id].sort(), waiting: [] })
  expect(filesWith(folder.dir, secret.slice(8, 28))).toEqual([])
  expect((await served.request('POST', '/v1/spaces/never/entries/k/purge', { body: {} })).status).toBe(404)
})
