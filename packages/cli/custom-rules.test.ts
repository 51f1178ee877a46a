import { chmod, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporary } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein } from '../../test/support/cli/cli.test-kit.ts'

test('[M14] a daemon has the functions of the modules that its settings name, and config check finds what is wrong', async () => {
  await using folder = await temporary()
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
  const { mistakes, warnings } = JSON.parse(out) as Record<'mistakes' | 'warnings', { what: string }[]>
  expect(mistakes.map(({ what }) => what)).toEqual([
    'twice.mjs: customRules: never has version 1 twice',
    'none.mjs: it exports no array named customRules',
    expect.stringMatching(/^nowhere\.mjs: Cannot find module/),
  ])
  expect(warnings).toMatchObject([{ what: 'others on this host can write none.mjs, which runs as this node' }])
})
