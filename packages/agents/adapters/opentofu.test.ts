// @module-tag nightly
/** Tests the adapter with the real `tofu` and its built-in resources, which need no provider. */
import { constants, mkdir, open, readFile, writeFile, type FileHandle } from 'node:fs/promises'
import { execFileSync, spawnSync } from 'node:child_process'
import { test } from 'vitest'
import { adapterSuite } from '../../testing/index.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openTofu, type InfrastructureState, type InfrastructureStore } from './opentofu.ts'

const isHere = spawnSync('tofu', ['version']).status === 0

const module = `
variable "agent" {}
variable "size" { default = "small" }
variable "image" { default = "one" }
resource "terraform_data" "machine" {
  input            = var.size
  triggers_replace = var.image
}
output "size" { value = terraform_data.machine.output }
`

function inMemory(): InfrastructureStore {
  const all = new Map<string, InfrastructureState>()
  return {
    ids: () => all.keys(),
    read: async (id) => all.get(id),
    write: async (id, parts) => void all.set(id, { state: '', variables: {}, ...all.get(id), ...parts }),
    remove: async (id) => void all.delete(id),
    hold: (_id, work, signal) => work(signal),
  }
}

async function openAdapter() {
  const folder = await temporaryDir()
  await mkdir(folder.path('module'))
  await writeFile(folder.path('module/main.tf'), module)
  const states = inMemory()
  const options = { module: folder.path('module'), folder: folder.path('work'), states }
  return { folder, states, options, adapter: openTofu(options) }
}

for (const { name, run } of adapterSuite(async () => {
  const { folder, adapter } = await openAdapter()
  return {
    adapter,
    fields: { size: 'large', due: null },
    changes: { size: 'small' },
    fail: () => writeFile(folder.path('module/main.tf'), 'nonsense'),
    [Symbol.asyncDispose]: () => folder[Symbol.asyncDispose](),
  }
}))
  test.skipIf(!isHere)(name, run)

test.skipIf(!isHere)(
  'a hanging plan is aborted, and other resources are planned first the next time',
  { tags: 'nightly' },
  async ({ expect }) => {
    const { folder, adapter, states } = await openAdapter()
    await using _ = folder
    const attempt = { signal: new AbortController().signal, idempotencyKey: 'a', fence: 1 }
    for (const id of ['ada', 'ben']) await adapter.create?.(id, { due: null }, attempt)
    // Reading this pipe blocks, because nothing is ever written to it.
    execFileSync('mkfifo', [folder.path('pipe')])
    const waits = `locals { it = file(var.agent == "ada" ? "${folder.path('pipe')}" : "/dev/null") }`
    await writeFile(folder.path('module/main.tf'), `${module}\n${waits}`)
    const seen: string[] = []
    const observe = async (): Promise<void> => {
      const over = new AbortController()
      const observation = (async () => {
        for await (const { id } of adapter.list(over)) seen.push(id)
      })()
      // A non-blocking open for writing fails while the pipe has no reader.
      const opening = () => open(folder.path('pipe'), constants.O_WRONLY | constants.O_NONBLOCK)
      let pipe: FileHandle | undefined
      await expect.poll(async () => (pipe = await opening().catch(() => undefined))).toBeDefined()
      over.abort()
      await expect(observation).rejects.toThrow()
      await pipe?.close()
      // Otherwise the next round could take the dying process for its own plan.
      await expect
        .poll(() =>
          opening().then(
            (handle) => handle.close().then(() => true),
            () => false,
          ),
        )
        .toBe(false)
    }
    for (let time = 0; time < 2; time++) await observe()
    expect(seen).toContain('ben')
    expect((await states.read('ada'))?.state).not.toBe('')
  },
)

test.skipIf(!isHere)('concurrent changes initialize their module once', async ({ expect }) => {
  const { folder, options } = await openAdapter()
  await using _ = folder
  const tofu = execFileSync('sh', ['-c', 'command -v tofu'], { encoding: 'utf8' }).trim()
  const wrapper = `#!/bin/sh\necho "$2" >> '${folder.path('calls')}'\nexec '${tofu}' "$@"\n`
  await writeFile(folder.path('tofu'), wrapper, { mode: 0o700 })
  const adapter = openTofu({ ...options, env: { PATH: `${folder.dir}:${process.env['PATH']}` } })
  const attempt = { signal: new AbortController().signal, idempotencyKey: 'a', fence: 1 }
  await Promise.all(['ada', 'ben', 'cleo', 'dan'].map(async (id) => adapter.create?.(id, { due: null }, attempt)))
  expect((await readFile(folder.path('calls'), 'utf8')).match(/init/g)).toHaveLength(1)
})
