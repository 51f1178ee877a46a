import { expect, test } from 'vitest'
import { skein as runSkein } from '../../../test/support/cli/cli.test-kit.ts'
import { runCommand } from '../../../test/support/cli/run-command.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { Client } from '../http-client.ts'
import { Screen } from '../terminal.ts'

test('dots in FIELD=VALUE select nested fields, as they do in --where', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const client = new Client({ node: it.server.url, token: undefined, agent: 'ada' })
  const warnings: string[] = []
  const screen = new Screen({ write: () => true }, { write: (line: string) => warnings.push(line) > 0 }, {})
  const skein = (line: string) => runCommand(line.split(' '), { client: () => client, screen })
  const space = it.node.space('s')

  await skein('set s k owner={"id":7} owner.name=ada owner.team.name=x')
  await skein('set s k owner.name=bob')
  expect(space.record('k').get().value).toEqual({ owner: { id: 7, name: 'bob', team: { name: 'x' } } })
  expect(await skein('count s --where owner.name=bob')).toMatchObject({ text: '1' })

  await skein(String.raw`set s hosts example\.com=1`)
  expect(space.record('hosts').get().value).toEqual({ 'example.com': 1 })
  await skein('count s --where example.com=1')
  expect(warnings.join('')).toContain('a query cannot find a field with a dot in its name')

  await skein(String.raw`tasks add s fetch/1 page.url=x a\.b=1`)
  expect((await space.tasks.get('fetch/1'))?.input).toEqual({ page: { url: 'x' }, 'a.b': 1 })

  for (const pairs of ['a=1 a.b=2', 'a.b=2 a=1', 'a=1 a=2', 'a.=1', '.a=1', 'a..b=1'])
    await expect(skein(`set s other ${pairs}`), pairs).rejects.toThrow('invalid field')
  for (const pair of ['__proto__.x=1', 'a.__proto__.x=1'])
    await expect(skein(`set s other ${pair}`), pair).rejects.toThrow('__proto__')
  expect([space.record('other').get().exists, 'x' in {}]).toEqual([false, false])
})

test('set rejects the index of an array, because the write would replace the array with an object', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const client = new Client({ node: it.server.url, token: undefined, agent: 'ada' })
  const skein = (line: string) => runCommand(line.split(' '), { client: () => client })
  const record = it.node.space('s').record('k')
  const fields = { tags: ['a', 'b'], plan: { steps: [{ done: false }] } }
  await record.set(fields)

  await expect(skein('set s k n=1 tags.0=z')).rejects.toThrow('tags is an array')
  await expect(skein('set s k plan.steps.0.done=true')).rejects.toThrow('plan.steps is an array')
  expect(record.get().value).toEqual(fields)

  await skein('set s k tags=["z","b"] ports.80=open')
  await skein('set s k ports.443=open')
  expect(record.get().value).toEqual({ ...fields, tags: ['z', 'b'], ports: { 80: 'open', 443: 'open' } })
  expect(await skein('set s new ports.80=open')).toMatchObject({ text: 'written' })
})

test('every command with --where takes conditions that are joined by `and`, and rejects `or`', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const client = new Client({ node: it.server.url, token: undefined, agent: 'ada' })
  for (const n of [1, 2]) await it.node.space('s').record(`k${n}`).set({ a: 1, n })
  const expected = { query: /^k2\t.*\n$/, count: /^1\n$/, 'watch --initial --count 2': /^row +k2 .*\nready\n$/ }
  for (const [command, output] of Object.entries(expected)) {
    const argv = (where: string): string[] => [...command.split(' '), 's', '--where', where]
    expect((await runSkein(argv('a=1 and n>1'), { environment: { SKEIN_NODE: it.server.url } })).out).toMatch(output)
    await expect(runCommand(argv('a=1 or n>1'), { client: () => client })).rejects.toThrow('invalid condition')
  }
})
