/**
 * Writes the generated source files, for `npm run docs`. With `--check`, for `npm run check`, it writes nothing and
 * fails if one is stale.
 */
import { join } from 'node:path'
import { clientTables } from './client-tables.ts'
import { staleFiles, writeFiles, type Generator } from './generated-files.ts'
import { blockingHandles } from './python-blocking.ts'
import { pythonTypes } from './python-types.ts'

const generators: readonly Generator[] = [clientTables, pythonTypes, blockingHandles]

const root = join(import.meta.dirname, '../..')
const files = (await Promise.all(generators.map(async (generate) => generate()))).flat()
const stale = staleFiles(root, files)
if (process.argv.includes('--check')) {
  for (const { path } of stale) process.stderr.write(`${path} is stale. Regenerate it with: npm run docs\n`)
  process.exitCode = stale.length === 0 ? 0 : 1
} else writeFiles(root, stale)
