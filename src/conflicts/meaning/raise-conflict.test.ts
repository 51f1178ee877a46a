/** Conflicts raised by agents: through the library, a client, and HTTP. */
import { expect, test } from 'vitest'
import { connect } from '../../../packages/client/connect-from-node.ts'
import { allConflicts, eventually, nodePair, soloNode } from '../../../test/support/node/conflicts/meaning.test-kit.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { defineSpace } from '../../open/define-space.ts'
import type { SkeinNode } from '../../node/node.ts'
import { TokenStore } from '../../service/auth/tokens.ts'

const report = { space: 's', keys: ['deploy', 'freeze'], reason: 'Friday is within the freeze' }

function writePlans(node: SkeinNode): readonly Dot[] {
  const space = node.space('s')
  return [
    space.register('deploy').set('Deploy on Friday.').dot,
    space.text('freeze').insert(0, 'No deploys.').dot,
  ] as Dot[]
}

test('[M40] reports of the same writes produce one conflict, even from both sides of a partition', async () => {
  const { nodes, partition, heal } = await nodePair({ rules: [] })
  const [ada, bob] = nodes
  const dots = writePlans(ada)
  await expect.poll(() => bob.space('s').text('freeze').get().value, eventually).not.toBe('')
  partition()
  const { result: id } = ada.conflicts.raise({ ...report, severity: 'high' })
  expect(ada.conflicts.raise({ ...report, severity: 'high' })).toMatchObject({ result: id, changed: false })
  const reversed = { keys: report.keys.toReversed(), dots: dots.toReversed(), reason: 'I agree' }
  expect(bob.conflicts.raise({ ...report, ...reversed, severity: 'high' }).result).toBe(id)
  expect(bob.conflicts.raise({ ...report, dots, reason: reversed.reason, severity: 'high' }).changed).toBe(false)
  await heal()
  for (const node of nodes) {
    await expect
      .poll(
        () =>
          node.conflicts
            .get(id)
            ?.verdicts?.map(({ agent, reason }) => [agent, reason])
            .sort(),
        eventually,
      )
      .toEqual([
        ['ada', report.reason],
        ['bob', 'I agree'],
      ])
    expect(await allConflicts(node)).toMatchObject([
      { id, rule: 'raised', severity: 'high', keys: report.keys, sides: [{ name: 'ada', values: [{}, {}] }] },
    ])
  }
})

test('[M40] a report does not reopen an accepted conflict until one of its entries is written', async () => {
  const node = await soloNode({ rules: [] })
  writePlans(node)
  const { result: id } = node.conflicts.raise(report)
  await node.conflicts.resolve(id, { revision: node.conflicts.get(id)?.revision ?? '', choice: { kind: 'keep-both' } })
  expect(node.conflicts.raise({ ...report, agent: 'eve' })).toMatchObject({ result: id, changed: false })
  expect(node.conflicts.get(id)?.state).toBe('closed')
  node.space('s').register('deploy').set('Deploy on Thursday.')
  expect(node.conflicts.raise(report).result).toBe(id)
  expect(node.conflicts.get(id)?.state).toBe('open')
})

test('[M40] a raised conflict holds nothing, and only a policy that names it acts on it', async () => {
  const policies = [
    { name: 'named', resolution: 'keep-both', rules: ['raised'], severities: ['low'] },
    { name: 'catch-all', resolution: 'compensate', action: 'refund' },
  ] as const
  const node = await soloNode({ rules: [{ rule: 'field', hold: true }], policies })
  writePlans(node)
  const { result: id } = node.conflicts.raise({ ...report, severity: 'critical' })
  const { result: named } = node.conflicts.raise({ ...report, keys: ['deploy'], severity: 'low' })
  await expect.poll(() => node.conflicts.get(named)?.state, eventually).toBe('closed')
  expect(node.conflicts.get(id)).toMatchObject({ state: 'open', hold: false, needsPerson: true })
  expect(node.space('s').register('deploy').set('later').changed).toBe(true)
  expect(() => defineSpace({ rules: [{ rule: 'field', name: 'raised' }] })).toThrow('reserved')
})

test('[M40] invalid reports are rejected and leave nothing behind', async () => {
  const node = await soloNode({ rules: [] })
  const [deploy] = writePlans(node) as [Dot]
  const secret = node.space('s').register('secret').set('x').dot
  const rejected: readonly (readonly [object, string])[] = [
    [{ rule: 'field' }, 'invalid_argument'],
    [{ hold: true }, 'invalid_argument'],
    [{ severity: 'fatal' }, 'invalid_argument'],
    [{ reason: undefined }, 'invalid_argument'],
    [{ reason: 'x'.repeat(2000) }, 'invalid_argument'],
    [{ keys: [] }, 'invalid_argument'],
    [{ keys: Array.from({ length: 9 }, () => 'deploy') }, 'invalid_argument'],
    [{ dots: Array.from({ length: 65 }, () => deploy) }, 'invalid_argument'],
    [{ keys: ['.skein/system/rules'] }, 'invalid_argument'],
    [{ agent: 'detector:judge' }, 'invalid_argument'],
    [{ keys: ['deploy', 'missing'] }, 'not_found'],
    [{ dots: [deploy] }, 'not_found'],
    [{ keys: ['deploy'], dots: [deploy, secret] }, 'not_found'],
    [{ dots: [{ origin: 'nobody', seq: -1 }] }, 'not_found'],
    [{ dots: [{ ...deploy, seq: 1e9 }] }, 'not_found'],
  ]
  for (const [invalid, code] of rejected) {
    expect(() => node.conflicts.raise({ ...report, ...invalid }), JSON.stringify(invalid)).toThrow(
      expect.objectContaining({ code }),
    )
  }
  expect(await allConflicts(node)).toEqual([])
})

test('[M40] over HTTP and through a client, the caller must be allowed to read and write all entries', async () => {
  await using folder = await temporaryDir()
  const node = await soloNode({ rules: [] })
  writePlans(node)
  await node.space('s').tasks.add('mail/1', { input: 1 })
  const tokens = new TokenStore(folder.path('tokens.json'))
  const tokenOf = (agent: string, prefix: string, ...permissions: ('read' | 'write')[]): string =>
    tokens.create({ agent, grants: [{ space: 's', prefix, permissions }] }).token
  const allowed = tokenOf('eve', '', 'read', 'write')
  const denied = [
    tokenOf('reader', '', 'read'),
    tokenOf('writer', '', 'write'),
    tokenOf('narrow', 'deploy', 'read', 'write'),
  ]
  await using it = await serveNode(node, { tokens })
  const post = (token: string, body: object = report) =>
    it.request('POST', '/v1/conflicts', { headers: { authorization: `Bearer ${token}` }, body })
  for (const token of denied) expect(await post(token)).toMatchObject({ status: 403 })
  expect(await post(allowed, { ...report, keys: ['.skein/task/mail/1'] })).toMatchObject({ status: 403 })
  expect(await allConflicts(node)).toEqual([])
  const { status, body } = await post(allowed)
  expect({ status, body }).toMatchObject({
    status: 200,
    body: { changed: true, conflict: { verdicts: [{ agent: 'eve' }] } },
  })
  await using client = await connect({ node: it.server.url, token: allowed })
  expect(await client.conflicts.raise(report).result).toBe(body['result'])

  const about = { space: report.space, keys: report.keys }
  const withdraw = (token: string) =>
    it.request('POST', '/v1/conflicts/withdraw', { headers: { authorization: `Bearer ${token}` }, body: about })
  for (const token of denied) expect(await withdraw(token)).toMatchObject({ status: 403 })
  const other = tokenOf('mallory', '', 'read', 'write')
  expect(await withdraw(other)).toMatchObject({
    status: 200,
    body: { changed: false, conflict: { state: 'open', verdicts: [{ agent: 'eve' }] } },
  })
  await using impostor = await connect({ node: it.server.url, token: other })
  await expect(impostor.conflicts.withdraw({ ...about, agent: 'eve' }).durable).rejects.toThrow('mallory')
  expect(await withdraw(allowed)).toMatchObject({
    status: 200,
    body: { changed: true, result: body['result'], conflict: { state: 'closed' } },
  })
})
