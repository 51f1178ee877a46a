import { expect, test } from 'vitest'
import { mapFailure } from './error-mapping.ts'

test('failing to create a directory on a read-only file system is reported as a permission error', () => {
  const cause = new Error("ENOENT: no such file or directory, mkdir '/data/node'")
  expect(mapFailure(cause, '/data/node')).toMatchObject({ code: 'store_permission', cause })
})
