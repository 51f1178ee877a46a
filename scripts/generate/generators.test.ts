import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { requestKindOf } from '../../packages/client/typed-requests.ts'
import { checkRepetition } from './client-tables.ts'
import { staleFiles, writeFiles } from './generated-files.ts'
import { namedOperations, type NamedOperation } from './named-operations.ts'

const operations = await namedOperations()

test('a file is stale if it is missing or has another text', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-generated-'))
  const [fresh, edited, missing] = [
    { path: 'a/fresh', text: 'new' },
    { path: 'edited', text: 'new' },
    { path: 'missing', text: 'new' },
  ]
  writeFiles(folder.path, [fresh, { ...edited, text: 'old' }])
  expect(staleFiles(folder.path, [fresh, edited, missing])).toEqual([edited, missing])
})

test('the client resends each operation as it is declared, and never one that it does not know', () => {
  const kinds = {
    read: 'read',
    idempotent: 'idempotent',
    numbered: 'write',
    'same-node': 'write',
    never: 'unrepeatable',
  }
  for (const { name, repeat } of operations) {
    expect.soft(requestKindOf(name, {}), name).toBe(kinds[typeof repeat === 'string' ? repeat : repeat.absent])
    if (typeof repeat === 'object')
      expect.soft(requestKindOf(name, { [repeat.argument]: 1 }), name).toBe(kinds[repeat.present])
  }
  expect(requestKindOf('ofAnotherPlugin', {})).toBe('unrepeatable')
})

test.each<[string, NamedOperation['repeat'], string]>([
  ['get', 'never', 'is a GET'],
  ['purge', 'numbered', 'must take once'],
  ['deleteSpace', 'idempotent', 'must not be repeated on another node'],
  ['finishTask', 'idempotent', 'must not be repeated on another node'],
  ['writeForTask', { argument: 'id', present: 'same-node', absent: 'never' }, 'has no argument id'],
])('%s cannot be declared with the repetition %j', (name, repeat, problem) => {
  const operation = operations.find((other) => other.name === name) as NamedOperation
  expect(() => checkRepetition({ ...operation, repeat })).toThrow(problem)
})
