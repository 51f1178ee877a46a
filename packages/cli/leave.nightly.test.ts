/** What an operator sees after jobs and hosts have gone: real `skein up` processes, and embedded diskless jobs. */
import { randomBytes } from 'node:crypto'
import { expect, test } from 'vitest'
import { openNode, type SkeinNode } from '@skein/core'
import { daemon, skein, type CliResult, type Daemon } from '../../test/support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'

const retentionBytes = 64 * 1024
const smallLog = ['--retention-bytes', '64KiB']
const eventually = { timeout: 120_000, interval: 500 }

const ask = ({ ready }: Daemon, ...words: readonly string[]): Promise<CliResult> =>
  skein(words, { environment: { SKEIN_NODE: ready.http } })
const json = async (host: Daemon, ...words: readonly string[]): Promise<unknown> =>
  JSON.parse((await ask(host, ...words, '--json')).out)
const joinOf = ({ ready }: Daemon): string[] => ['--join', ready.listen[0] ?? '']
const startJob = ({ ready }: Daemon): Promise<SkeinNode> =>
  openNode({ memory: true, join: ready.listen, listen: [], joinTimeoutMs: 60_000 })

/** Checks that a host has only these peers, that its log is bounded, and that no command reports a problem. */
async function expectHealthy(host: Daemon, peers: readonly Daemon[]): Promise<void> {
  await expect.poll(() => json(host, 'peers'), eventually).toMatchObject(peers.map(({ ready: { node } }) => ({ node })))
  for (let at = 0; at < 4; at++) await ask(host, 'set', 'shop', 'blob', `data=x${randomBytes(20_000).toString('hex')}`)
  const logBytes = async (): Promise<number> => ((await json(host, 'spaces')) as [{ logBytes: number }])[0].logBytes
  await expect.poll(logBytes, eventually).toBeLessThanOrEqual(retentionBytes)
  expect(await ask(host, 'purge', 'shop', 'blob', '--reason', 'test')).toMatchObject({ code: 0, err: '' })
  expect(await ask(host, 'status')).toMatchObject({ code: 0 })
  expect(await ask(host, 'verify')).toMatchObject({ code: 0 })
  expect(await nodeProblems(host)).toEqual([])
}

async function nodeProblems(host: Daemon): Promise<readonly unknown[]> {
  const { problems } = (await json(host, 'health')) as { problems: { kind: string }[] }
  // The small log shortens the history, which is a problem of its own.
  return problems.filter(({ kind }) => kind !== 'history')
}

test('[FL18] a single host is unaffected by a diskless node that read and closed', async () => {
  await using folder = await temporaryDir()
  await using host = await daemon(['--dir', folder.path('a'), ...smallLog])
  await ask(host, 'set', 'shop', 'order', 'status=new')
  await (await startJob(host)).close()
  await expectHealthy(host, [])
})

test('[FL18] [FL22] two hosts need no operator after jobs closed or were killed, nor after one of them leaves', async () => {
  await using folder = await temporaryDir()
  await using a = await daemon(['--dir', folder.path('a'), ...smallLog])
  await using b = await daemon(['--dir', folder.path('b'), ...smallLog, ...joinOf(a)])
  for (const isKilled of [false, true]) {
    const job = await startJob(a)
    await job.space('shop').record('job').set({ isKilled }).reached({ peers: 1, timeoutMs: 60_000 })
    // Without its transports, the node cannot announce that it closes.
    if (isKilled) await Promise.all(job.driver.transports.map((transport) => transport.close()))
    await job.close()
  }
  await expect.poll(() => json(a, 'peers'), eventually).toContainEqual(expect.objectContaining({ state: 'dead' }))
  expect(await nodeProblems(a)).toEqual([])
  await expectHealthy(a, [b])

  // The remaining host still has the other as its join address.
  expect(await ask(a, 'leave', '--timeout', '60s')).toMatchObject({ code: 0, err: '' })
  expect(await a.ended).toBe(0)
  await expectHealthy(b, [])
  expect(await ask(b, 'peers', 'forget', a.ready.node)).toMatchObject({ code: 0 })
  expect(await ask(b, 'leave')).toMatchObject({ code: 1, err: expect.stringContaining('no peers') as string })
}, 400_000)
