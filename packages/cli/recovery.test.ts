// @module-tag nightly
/** Runs the guide's commands for recovering deleted data, as an operator would: in a shell, beside a running fleet. */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'

const root = join(import.meta.dirname, '../..')
const slowPoll = { timeout: 60_000, interval: 250 }

async function guideBlocks(): Promise<readonly string[]> {
  const guide = await readFile(join(root, 'docs/guide/maintenance.md'), 'utf8')
  const section = guide.slice(guide.indexOf('## Back up and restore'), guide.indexOf('## Replace a host'))
  return [...section.matchAll(/```sh\n(.*?)```/gs)].map(([, block = '']) => block)
}

test('[B4] a deleted entry and a deleted space are recovered into the fleet', { timeout: 240_000 }, async () => {
  const [backUp = '', restoreAndStart = '', recoverEntry = '', recoverSpace = ''] = await guideBlocks()
  await using temporary = await temporaryDir()
  await using fleet = await cluster(2, { processes: true })
  const [first, second] = fleet.nodes
  const { dir: cwd } = temporary
  const shim = `#!/bin/sh\nexec '${process.execPath}' '${join(root, 'bin/skein.js')}' "$@"\n`
  await writeFile(join(cwd, 'skein'), shim, { mode: 0o700 })
  await writeFile(join(cwd, 'join.token'), fleet.joinToken, { mode: 0o600 })
  // The operator's environment has all that it takes to join the fleet.
  const env = {
    PATH: `${cwd}:${process.env['PATH']}`,
    HOME: cwd,
    SKEIN_NODE: join(fleet.dir, 'node-0', 'data'),
    SKEIN_JOIN: fleet.addresses.join(),
    SKEIN_JOIN_TOKEN_FILE: join(cwd, 'join.token'),
  }
  const shell = async (script: string): Promise<string> =>
    (await promisify(execFile)('sh', ['-ec', script], { cwd, env })).stdout

  const order = { status: 'paid', cents: 1200, updatedAt: 1_700_000_000_000 }
  for (const key of ['o-1', 'o-10', 'o-2']) await first.space('orders').record(key).set(order).durable
  await first.space('notes').record('n-1').set({ text: 'call back' }).durable
  await first.space('notes').counter('views').incr(7).durable
  await fleet.converged()
  await shell(backUp)
  for (const key of ['o-1', 'o-10']) await first.space('orders').record(key).delete().durable
  await first.space('orders').record('o-2').set({ status: 'shipped' }).durable
  await shell('skein spaces delete notes --yes')
  await fleet.converged()

  // `exec` makes the node the process that this test stops.
  const script = restoreAndStart.replace('skein up', 'exec skein up')
  const restored = spawn('sh', ['-ec', script], { cwd, env, stdio: 'ignore' })
  const ended = once(restored, 'close')
  onTestFinished(() => void restored.kill('SIGKILL'))
  await expect
    .poll(() => shell('skein status --node ./restored'), slowPoll)
    .toMatch(/^No problems\.\n.*no peers known/s)
  await shell(recoverEntry)
  await shell(recoverSpace)
  restored.kill('SIGTERM')
  await ended

  await fleet.converged()
  const [orders, notes] = [second.space('orders'), second.space('notes')]
  expect((await orders.record('o-1').get()).value).toEqual(order)
  expect((await orders.record('o-10').get()).exists).toBe(false)
  expect((await orders.record('o-2').get()).value).toEqual({ ...order, status: 'shipped' })
  expect((await notes.record('n-1').get()).value).toEqual({ text: 'call back' })
  expect((await notes.counter('views').get()).value).toBe(7)
  expect(await shell('skein peers roster')).toMatch(/^\w{16}\n$/)
})
