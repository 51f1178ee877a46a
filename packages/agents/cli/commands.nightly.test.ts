/** The commands for managed agents, run as an operator or a pipeline would run them. */
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { createWorker } from '../../worker/index.ts'
import { fakeStripe } from '../fakes/index.ts'
import { connect } from '../../client/index.ts'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { agentsDaemon, skeinAgents, type Daemon, type CliResult } from '../../../test/support/cli/cli.test-kit.ts'

let folder: Awaited<ReturnType<typeof temporaryDir>>
let node: Daemon

beforeAll(async () => {
  folder = await temporaryDir()
  await mkdir(folder.path('agents/.hidden'), { recursive: true })
  node = await agentsDaemon(['--dir', folder.path('data')])
})

afterAll(async () => {
  await node.stop()
  await folder[Symbol.asyncDispose]()
})

const run = (...words: string[]): Promise<CliResult> =>
  skeinAgents(words, { cwd: folder.path('.'), environment: { SKEIN_NODE: node.ready.http, SKEIN_AGENT: 'ann' } })
const write = (name: string, text: string): Promise<void> => writeFile(folder.path(name), text)

const plan = 'plan: pro\nruntime: { image: assistant, memory: 512MiB }\nchannels: { most: 1 }\n'
const ada = 'agent: ada\ntenant: acme\nplan: pro\n'
const bea = 'agent: bea\ntenant: zeta\nplan: pro\n'

test('manifests are previewed, applied, changed, rolled back, held and deleted', async () => {
  await write('agents/all.yaml', `${plan}---\n${ada}---\n${bea}`)
  await write('agents/.hidden/other.yaml', 'nonsense: true')
  const preview = await run('apply', 'agents', '--dry-run')
  expect(preview).toMatchObject({
    code: 1,
    out: '+ plan pro  new: pro\n+ ada       new: acme, pro\n+ bea       new: zeta, pro\n',
  })
  const [name = ''] = /--fingerprint \w+$/m.exec(preview.err) ?? []
  expect(await run('apply', 'agents', ...name.split(' '))).toMatchObject({ code: 0 })
  expect(await run('apply', 'agents', '--dry-run')).toMatchObject({ code: 0, out: 'no changes\n' })

  await write('agents/all.yaml', `${plan}---\n${ada}runtime:\n  memory: 2GiB\n`)
  const { out } = await run('apply', 'agents', '--prune', '--reason', 'a larger plan')
  expect(out).toBe('~ ada  runtime.memory: unset → 2GiB\n- bea  no longer has a manifest\n')
  expect((await run('list')).out).toMatch(/^bea\tzeta\tpro\tdeleting\t.*\nada\tacme\tpro\tstarting\t/)
  expect((await run('start', 'bea')).out).toBe('bea may run again\n')

  expect(await run('customers')).toMatchObject({ code: 0, out: '' })
  expect((await run('history', 'ada')).out).toMatch(/^1\t.*\tann\t\t\n2\t.*\tann\truntime\ta larger plan\n$/)
  expect((await run('rollback', 'ada', '--to', '1')).out).toContain('rollback to revision 1')
  expect((await run('stop', 'ada', '--reason', 'incident 12')).code).toBe(0)
  expect((await run('pause', 'ada')).code).toBe(0)
  expect((await run('why', 'ada')).out).toMatch(/^ada has been stopped for .*\. Stopped by ann: incident 12\. /)
  expect((await run('resume', 'ada')).out).toBe('ada is being reconciled again\n')
  expect(await run('delete', 'ada')).toMatchObject({ code: 1, out: 'ada owns no external resources\n' })
  expect((await run('delete', 'ada', '--yes')).code).toBe(0)
  expect((await run('why', 'ada')).out).toMatch(/^ada is being deleted/)
  expect(JSON.parse((await run('schema', 'agent')).out)).toMatchObject({ required: ['agent', 'tenant', 'plan'] })
})

test('errors name the file, the line and the closest key, and are all reported at once', async () => {
  await rm(folder.path('agents'), { recursive: true })
  await mkdir(folder.path('agents'))
  await write('agents/a.yaml', `${ada}\nchanels:\n  telegram: { secret: x }\n---\n${bea}runtime:\n  memory: much\n`)
  await write('agents/b.yaml', 'agent: cyd\nplan: pro\n')
  await write('agents/c.yaml', 'agent: [cyd\n')
  await write(
    'agents/d.yaml',
    'a: &a [x, x, x]\nb: &b [*a, *a, *a]\nc: &c [*b, *b, *b, *b, *b, *b, *b, *b, *b, *b, *b, *b, *b]\nd: [*c, *c, *c, *c, *c, *c]\n',
  )
  const { code, err } = await run('apply', 'agents')
  expect(code).toBe(1)
  expect(err).toContain('agents/a.yaml:5: chanels is not a known field. Did you mean channels?\n')
  expect(err).toContain('agents/a.yaml:12: runtime.memory must look like 512MiB or 2GiB\n')
  expect(err).toContain('agents/b.yaml:1: tenant is missing\n')
  expect(err).toMatch(/agents\/c\.yaml:\d: /)
  expect(err).toMatch(/agents\/d\.yaml:1: .*alias/)

  // Only the node knows the plans.
  await write('one.yaml', `${plan}---\n${ada}\nchannels:\n  telegram: { webhook: 'https://x.example' }\n`)
  expect((await run('apply', 'one.yaml')).err).toContain('one.yaml:10: ada: channels.telegram.secret is required\n')
  await write('two.yaml', `${ada.replace('pro', 'prro')}`)
  expect((await run('apply', 'two.yaml')).err).toContain('two.yaml:3: ada: plan prro not found.')
  expect((await run('apply', 'none.yaml')).code).toBe(2)
  await mkdir(folder.path('empty'))
  expect(await run('apply', 'empty', '--prune')).toMatchObject({
    code: 2,
    err: expect.stringContaining('no agent or plan manifests found in empty') as string,
  })
})

test("an effect's receipts are reconciled with the provider's records to the cent", async () => {
  await using client = await connect({ node: node.ready.http, agent: 'ann' })
  const refund = createWorker(client.space('cloud')).task('refund', {
    key: ({ id }: { readonly id: string; readonly amount: number }) => id,
    run: (input) => input,
    once: { receipt: ({ id }) => id },
  })
  for (const [id, amount] of Object.entries({ re_1: 4900, re_2: 1000, re_3: 500 })) await refund({ id, amount })
  await write('refunds.csv', 'Created,ID,Amount\n"May 1, 9:00",re_1,49.00\n"May 2, 9:00",re_2,1000\nx,re_3,500\n')
  const compare = (): Promise<CliResult> => run('reconcile', 'refund', '--with', 'refunds.csv')
  expect(await compare()).toMatchObject({ code: 0, out: '' })
  await write('refunds.csv', 'id,amount\nre_1,49.01\nre_2,1000\nre_4,700\n')
  expect(await compare()).toMatchObject({
    code: 1,
    out: 're_1\t4901 cents at the provider, but 4900 in Skein\nre_4\t700 cents at the provider, but not recorded in Skein\nre_3\trecorded in Skein, but not at the provider\n',
  })

  // Without its task, an effect is known by the digest of its receipt in the audit log.
  await client.space('cloud').purge({ keys: ['.skein/task/refund/re_2', '.skein/task/refund/re_3'] })
  expect((await compare()).out).toMatch(
    /^re_1\t.*\nre_4\t.*\nthat of refund\/re_3\trecorded in Skein, but not at the provider\n$/,
  )

  await using stripe = await fakeStripe()
  const refunds = [
    { id: 're_1', amount: 4900 },
    { id: 're_2', amount: 1000 },
    { id: 're_3', amount: 500 },
  ]
  stripe.state.refunds.push(...refunds.map((entry) => ({ ...entry, created: 1, charge: 'ch_1' })))
  const adapters = { stripe: { key: { env: 'STRIPE_KEY' }, url: stripe.url } }
  await write('skein.yaml', JSON.stringify({ agents: { adapters } }))
  const environment = { SKEIN_NODE: node.ready.http, STRIPE_KEY: 'rk_test_1' }
  const words = ['reconcile', 'refund', '--with', 'stripe']
  expect(await skeinAgents(words, { cwd: folder.path('.'), environment })).toMatchObject({ code: 0 })
})
