import { expect, test } from 'vitest'
import { notHeldField } from '../../src/service/operations/spaces-not-held.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'
import { Client } from './http-client.ts'
import { Screen } from './terminal.ts'

test('[UN10] backup, export, find, conflicts, revoke and undo name the spaces that their node does not hold', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, {
    dir: folder.dir,
    node: (index) => ({ spaces: [index === 0 ? 'eu-*' : 'us-*'] }),
  })
  const [eu, us] = fleet.nodes
  await using it = await serveNode(eu)
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const warningOf = async (...words: string[]): Promise<string> => {
    const lines: string[] = []
    const screen = new Screen({ write: () => true }, { write: (line: string) => lines.push(line) > 0 }, {})
    await runCommand(words, { client: () => client, screen })
    return lines.join('')
  }
  await eu.space('eu-1').register('k').set(1)
  expect(await warningOf('backup', folder.path('whole'))).toMatch(/^The backup will have .*\n$/)

  for (const name of ['us-1', 'us-2']) await us.space(name).register('k').set(1)
  await expect.poll(() => eu.holders.notHeld(), { timeout: 20_000 }).toHaveLength(2)
  await fleet.kill(1)
  for (const command of ['backup', 'export', 'find']) {
    const argument = command === 'find' ? 'k' : folder.path(command)
    expect(await warningOf(command, argument)).toContain('omits 2 spaces that this node does not hold: us-1 and us-2.')
  }
  for (const words of [[], ['ls'], ['stats'], ['resolve', '--all', '--keep-both', '--yes']])
    expect(await warningOf('conflicts', ...words)).toContain('conflicts and approvals omits 2 spaces')
  expect(await warningOf('conflicts', 'eu-1')).toBe('')
  await expect(warningOf('conflicts', 'us-1')).rejects.toMatchObject({ code: 'not_held' })
  expect(await warningOf('export', folder.path('named'), '--space', 'eu-1')).toBe('')
  expect(await client.call('find', { text: 'k' })).toMatchObject({ isComplete: false })

  await fleet.restart(1)
  await fleet.awaitFullMesh()
  await eu.space('eu-1').as({ agent: 'sdr-1' }).register('k').set(2)
  const run = (line: string): ReturnType<typeof runCommand> => runCommand(line.split(' '), { client: () => client })
  expect(await run('undo eu-1 --by sdr-* --since 10m --yes')).toMatchObject({
    ok: false,
    text: expect.stringContaining('does not hold: us-1 and us-2.') as string,
    note: expect.stringMatching(/holds the other spaces: .*--until \d{4}-/) as string,
    data: { complete: true, notHeld: { names: ['us-1', 'us-2'] } },
  })
  expect(await warningOf('revoke', 'sdr-*')).toContain('matching agents omits 2 spaces')
  await expect(run('revoke us-agent-*')).rejects.toThrow(/does not hold us-1 and us-2/)
  expect(await run('revoke sdr-*')).toMatchObject({ ok: false, data: { unconfirmed: [] } })
  expect(await run('revoke sdr-1')).toMatchObject({ ok: true })

  const grants = [{ space: 'us-2', prefix: '', permissions: ['read'] }] as const
  const { notHeld } = notHeldField(it.server.service, { id: 'token:t', agent: 'ann', grants })
  expect(notHeld).toEqual({ count: 1, names: ['us-2'] })
})
