/** Runs the example of docs/internals/extending.md. */
import { readFile, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { connect } from '../../packages/client/index.ts'
import { checkRepetition } from '../../scripts/generate/client-tables.ts'
import { writeFiles } from '../../scripts/generate/generated-files.ts'
import type { NamedOperation } from '../../scripts/generate/named-operations.ts'
import { features } from '../../src/open/features.ts'
import { openNode } from '../../src/open/open.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'
import type { Plugin } from '../../src/service/plugin.ts'
import { serveNode, temporaryDir } from '../support/service/http/server.test-kit.ts'

const root = join(import.meta.dirname, '../..')

test('the feature of extending.md works as it is written', async () => {
  const page = await readFile(join(root, 'docs/internals/extending.md'), 'utf8')
  const files = Array.from(page.matchAll(/^\/\/ (\S+\.ts)\n(.*?)(?=^\/\/ |^```)/gms), ([, path, text = '']) => ({
    path: `counts/${path}`,
    text,
  }))
  await using src = await temporaryDir()
  writeFiles(src.dir, files)
  for (const folder of ['base', 'service']) await symlink(join(root, 'src', folder), src.path(folder), 'junction')
  const { countsPlugin } = (await import(src.path('counts/plugin.ts'))) as { readonly countsPlugin: Plugin }

  const operation = (await loadRegistry([countsPlugin])).operationsByName.get('writeCount') as NamedOperation
  expect(() => checkRepetition(operation)).not.toThrow()
  // A reader who has followed the page has the feature already.
  const plugins = features().some(({ name }) => name === countsPlugin.name) ? [] : [countsPlugin]
  await using it = await serveNode(await openNode({ memory: true, plugins }))
  await using client = await connect({ node: it.server.url })
  await client.space('s').counter('n').incr()
  expect(await client.request('writeCount', { space: 's' })).toEqual({ writes: 1 })
})
