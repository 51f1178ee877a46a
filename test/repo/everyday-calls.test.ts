/** Runs each column of the two tables of everyday calls as a program, and checks the results that it states. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { openNodeWithPlugins } from '../support/node-with-plugins.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../support/python.test-kit.ts'
import { serveNode } from '../support/service/http/server.test-kit.ts'
import { read } from './files.ts'

/** These rows run until they are stopped. */
const endless = /^(?:Follow changes|Work on that queue)/

const table = ['README.md', 'docs/guide/calls.md']
  .map((path) => /^\| \| TypeScript.*\n.*\n([^]*?\n)\n/m.exec(read(path))?.[1])
  .join('')
const rows = Array.from(table.matchAll(/^\| (.*) \| (.*) \| (.*) \|$/gm))
  .map(([, purpose = '', typescript = '', python = '']) => ({ purpose, typescript, python }))
  .filter(({ purpose }) => !endless.test(purpose))

interface Call {
  readonly code: string
  /** What follows the arrow, in TypeScript. */
  readonly result: string | undefined
}

const callsOf = (cell: string): Call[] =>
  Array.from(cell.matchAll(/`(.*?)`(?: → `(.*?)`)?/g), ([, code = '', result]) => ({ code, result }))

function typescriptStatement({ code, result }: Call): string {
  if (code.startsWith('import ')) return code
  if (code.startsWith('for ')) return `${code} {}`
  if (/^\w+ = /.test(code)) return `const ${code}`
  return result === undefined ? `await ${code}` : `deepEqual(await ${code}, ${result})`
}

test('the everyday calls work in TypeScript', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const program = [
    `import { deepEqual } from 'node:assert'`,
    `const url = '${it.server.url}'`,
    'const deploy = () => {}',
    ...rows.flatMap(({ typescript }) => callsOf(typescript)).map(typescriptStatement),
    'await client.close()',
  ]
  await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program.join('\n')], {
    cwd: import.meta.dirname,
  })
  expect(it.node.space('shop').budget('cents').get().value.available).toBe(95)
})

test.runIf(hasPython)('the everyday calls work in Python', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const calls = rows.flatMap(({ typescript, python }) => callsOf(python === 'the same' ? typescript : python))
  const program = [`url = '${it.server.url}'`, ...calls.map(({ code }) => code.replace(/:$/, ': pass'))]
  await promisify(execFile)(pythonCommand, ['-c', program.join('\n')], { env: pythonEnvironment })
  expect(it.node.space('shop').budget('cents').get().value.available).toBe(95)
})
