import { chmod, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'

test('[M14] a daemon loads custom rules from the configured modules, and config check reports invalid ones', async () => {
  await using folder = await temporaryDir()
  const { dir } = folder
  const module = (versions: string): string =>
    `export const customRules = [${versions}].map((version) => ({ name: 'never', version, run: () => false }))`
  await writeFile(join(dir, 'custom.mjs'), module('1'))
  await writeFile(join(dir, 'custom.json'), '{ "customRules": ["custom.mjs"] }')
  const rule = { rule: 'custom', function: 'never' }
  const rules = [1, 2].map((functionVersion) => ({ ...rule, name: `never ${functionVersion}`, functionVersion }))
  await using other = await daemon(['--dir', join(dir, 'custom'), '--config', 'custom.json'], { cwd: dir })
  const at = { environment: { SKEIN_NODE: other.ready.http } }
  await skein(['spaces', 'rules', 'jobs', '-'], { ...at, input: JSON.stringify(rules) })
  expect(JSON.parse((await skein(['conflicts', 'stats', 'jobs', '--json'], at)).out)).toMatchObject([
    { space: 'jobs', notEvaluated: ['never 2'] },
  ])

  await writeFile(join(dir, 'twice.mjs'), module('2, 1'))
  await writeFile(join(dir, 'none.mjs'), 'export const rules = []')
  await chmod(join(dir, 'none.mjs'), 0o666)
  const files = ['custom.mjs', 'twice.mjs', 'none.mjs', 'nowhere.mjs'].flatMap((file) => ['--custom-rules', file])
  const { code, out } = await skein(['config', 'check', '--json', ...files], { cwd: dir })
  expect(code).toBe(1)
  const { errors, warnings } = JSON.parse(out) as Record<'errors' | 'warnings', { message: string }[]>
  expect(errors.map(({ message }) => message)).toEqual([
    'twice.mjs: customRules: version 1 of never is registered twice',
    'none.mjs: the module must export an array named customRules',
    expect.stringMatching(/^nowhere\.mjs: Cannot find module/),
  ])
  expect(warnings).toMatchObject([
    { message: "other users can write none.mjs, which runs with this node's privileges" },
  ])
})
