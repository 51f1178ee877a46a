/** Agents with an OpenTofu module, using the real `tofu` and its built-in resources. */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { test } from 'vitest'
import type { ObservedResource, ResourceAdapter } from '../../../packages/worker/index.ts'
import { asFields } from '../../../src/base/encoding/value.ts'
import { conditions, openFleet } from '../../support/controller.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

const isInstalled = spawnSync('tofu', ['version']).status === 0
const soon = { timeout: 60_000, interval: 100 }

const module = `
variable "agent" {}
variable "image" { default = "one" }
resource "terraform_data" "machine" {
  input            = "\${var.agent}.example"
  triggers_replace = var.image
}
output "address" { value = terraform_data.machine.output }
output "id" { value = terraform_data.machine.id }
`

function programs(): ResourceAdapter & { readonly running: Map<string, ObservedResource> } {
  const running = new Map<string, ObservedResource>()
  const put = async (id: string, fields: ObservedResource['fields']): Promise<ObservedResource> => {
    const found = { id, desiredId: id, fields: { ...running.get(id)?.fields, ...fields } }
    running.set(id, found)
    return found
  }
  return {
    running,
    visibilityDelayMs: 0,
    async *list() {
      yield* running.values()
    },
    create: put,
    update: ({ id }, fields) => put(id, fields),
    remove: async ({ id }) => running.delete(id),
  }
}

test.skipIf(!isInstalled)(
  "an agent starts with its module's outputs, and replacing its machine is escalated",
  async ({ expect }) => {
    await using folder = await temporaryDir()
    await mkdir(folder.path('place'))
    await writeFile(folder.path('place/main.tf'), module)
    await writeFile(folder.path('tofu'), 'x'.repeat(32))
    await using fleet = await openFleet()
    const { space } = fleet
    const runtime = programs()
    const modules = { place: folder.path('place') }
    const settings = {
      repair: 'now',
      secrets: folder.dir,
      adapters: { opentofu: { modules, passphrase: { secret: 'tofu' } } },
    }
    await fleet.start('a', { runtime }, settings, { folder: folder.path('work') })
    const env = { ADDRESS: { secret: '{agent}.place.address' }, ID: { secret: '{agent}.place.id' } }
    const plan = (outside: ObservedResource['fields']): unknown =>
      space.record('want/plan/free').replace({ plan: 'free', runtime: { command: ['agent'], env }, outside })
    plan({ place: {} })
    space.record('want/agent/ada').set({ agent: 'ada', tenant: 'acme', plan: 'free' })
    await expect.poll(() => conditions(space, 'ada')['Running']?.says, soon).toBe('place is being created')
    await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
    const fingerprint = (): unknown => asFields(runtime.running.get('ada')?.fields['env'])['SKEIN_OUTSIDE']
    const first = fingerprint()
    expect(first).toMatch(/^\w{16}$/)

    plan({ place: { image: 'two' } })
    await expect.poll(() => conditions(space, 'ada')['Ready']?.reason, soon).toBe('asks')
    expect(conditions(space, 'ada')['Ready']?.says).toBe('This replaces the machine of ada. All data on it is lost')
    const { tasks } = await space.tasks.list({ state: 'escalated' })
    expect(tasks.map(({ escalation: question }) => question?.options)).toEqual([['repair', 'leave']])
    await space.tasks.decide(tasks[0]?.id ?? '', 'repair')
    await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
    // The process is restarted with the new outputs.
    await expect.poll(fingerprint, soon).not.toBe(first)
    await space.tasks.add('skein:outside-place:look/again', { input: { id: 'ada', request: 'again' } })
    await expect
      .poll(async () => (await space.tasks.get('skein:outside-place:look/again'))?.result, soon)
      .toMatchObject({ drift: {} })

    space.record('want/agent/ada').set({ deleting: { at: 0, by: 'ann' } })
    await expect.poll(() => space.record('want/agent/ada').get().exists, soon).toBe(false)
    expect(space.record('outside/place/ada').get().exists).toBe(false)
  },
)

test.skipIf(!isInstalled)('a slow module of one agent does not delay another agent', async ({ expect }) => {
  await using folder = await temporaryDir()
  await mkdir(folder.path('slow'))
  const slow = `variable "agent" {}
resource "terraform_data" "machine" {
  provisioner "local-exec" { command = "touch ${folder.path('begun')}; sleep 100" }
}`
  await writeFile(folder.path('slow/main.tf'), slow)
  await writeFile(folder.path('tofu'), 'x'.repeat(32))
  await using fleet = await openFleet()
  const { space } = fleet
  const opentofu = { modules: { slow: folder.path('slow') }, passphrase: { secret: 'tofu' } }
  const settings = { repair: 'now', secrets: folder.dir, limits: { concurrency: 1 }, adapters: { opentofu } }
  await fleet.start('a', { runtime: programs() }, settings, { folder: folder.path('work') })
  space.record('want/plan/free').replace({ plan: 'free', runtime: { command: ['agent'] } })
  space.record('want/agent/ada').set({ agent: 'ada', tenant: 'acme', plan: 'free', outside: { slow: {} } })
  await expect.poll(() => existsSync(folder.path('begun')), soon).toBe(true)
  space.record('want/agent/ben').set({ agent: 'ben', tenant: 'acme', plan: 'free' })
  await expect.poll(() => conditions(space, 'ben')['Ready']?.is, soon).toBe('yes')
})

test.skipIf(!isInstalled)(
  'an agent deleted while another host is creating its machine leaves no machine behind',
  async ({ expect }) => {
    await using folder = await temporaryDir()
    await mkdir(folder.path('slow'))
    const slow = `variable "agent" {}
resource "terraform_data" "machine" {
  provisioner "local-exec" { command = "echo made >> ${folder.path('log')}; sleep 4" }
  provisioner "local-exec" {
    when    = destroy
    command = "echo destroyed >> ${folder.path('log')}"
  }
}`
    await writeFile(folder.path('slow/main.tf'), slow)
    await writeFile(folder.path('log'), '')
    await writeFile(folder.path('tofu'), 'x'.repeat(32))
    await using fleet = await openFleet()
    const { space } = fleet
    const opentofu = { modules: { slow: folder.path('slow') }, passphrase: { secret: 'tofu' } }
    const settings = { repair: 'now', secrets: folder.dir, limits: { concurrency: 1 }, adapters: { opentofu } }
    for (const host of ['a', 'b'])
      await fleet.start(host, { runtime: programs() }, settings, { folder: folder.path(host) })
    space.record('want/plan/free').replace({ plan: 'free', runtime: { command: ['agent'] } })
    space.record('want/agent/ada').set({ agent: 'ada', tenant: 'acme', plan: 'free', outside: { slow: {} } })
    const log = (): Promise<string> => readFile(folder.path('log'), 'utf8')
    await expect.poll(log, soon).toBe('made\n')
    space.record('want/agent/ada').set({ deleting: { at: 0, by: 'ann' } })
    await expect.poll(() => space.record('want/agent/ada').get().exists, { timeout: 60_000 }).toBe(false)
    expect(await log()).toBe('made\ndestroyed\n')
  },
)
