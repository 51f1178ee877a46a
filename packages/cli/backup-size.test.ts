/** `skein backup` says how large its file will be, before it writes it. */
import { readdirSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { sizeText } from '../../src/base/text/format.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { smallDisk } from '../../test/support/store/small-disk.test-kit.ts'
import { Client } from './http-client.ts'
import { Screen } from './terminal.ts'

/** Serves a node with 100 kB of data and megabytes of history, both of which the database compresses. */
async function overwrittenNode() {
  await using resources = new AsyncDisposableStack()
  const folder = resources.use(await temporaryDir())
  const node = resources.use(await openNodeWithPlugins({ dir: folder.path('node') }))
  for (let n = 0; n < 30; n++)
    await node
      .space('notes')
      .record('n')
      .set({ body: `${n % 10}`.repeat(100_000) })
  const { server } = resources.use(await serveNode(node))
  const client = new Client({ node: server.url, token: undefined, agent: undefined })
  return Object.assign(resources.move(), { folder, client: () => client })
}

test('the announced size is that of the file, which includes the history', async () => {
  await using it = await overwrittenNode()
  const lines: string[] = []
  const write = (line: string): boolean => lines.push(line) > 0
  const screen = new Screen({ write }, { write }, {})
  await runCommand(['backup', it.folder.path('monday')], { client: it.client, screen })
  const { size } = await stat(it.folder.path('monday'))
  expect(size).toBeGreaterThan(3_000_000)
  expect(lines).toEqual([`The backup will have about ${sizeText(size)}, including the history.\n`])
})

test('a backup that would fill its disk is refused', async ({ skip }) => {
  const disk = (await smallDisk(2)) ?? skip('a small tmpfs cannot be mounted here')
  await using it = await overwrittenNode()
  await expect(runCommand(['backup', join(disk, 'monday')], { client: it.client })).rejects.toMatchObject({
    code: 'file_failed',
    message: expect.stringMatching(/would have about [.\d]+ MiB.* has only 2[.0]* MiB free/) as string,
  })
  expect(readdirSync(disk)).toEqual([])
})
