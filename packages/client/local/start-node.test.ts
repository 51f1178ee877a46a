import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { startingPath } from '@skein/core/data-dir'
import { expect, onTestFinished, test, vi } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { startNode } from './start-node.ts'

test("a client reports the failure of another's start, also if it happens just before the marker is read", async () => {
  await using folder = await temporaryDir()
  const marker = startingPath(folder.dir)
  const earlier = new Date(Date.now() - 1_000)
  fs.writeFileSync(marker, ' ')
  fs.utimesSync(marker, earlier, earlier)

  const failure = { code: 'store_locked', message: 'the reason' }
  const { readFileSync } = fs
  let hasFailed = false
  const reading = vi.spyOn(fs, 'readFileSync').mockImplementation((file, options) => {
    if (!hasFailed && (file === marker || typeof file === 'number')) {
      hasFailed = true
      fs.writeFileSync(marker, JSON.stringify(failure))
      // The file system's clock may lag by a tick.
      const later = new Date(Date.now() + 1_000)
      fs.utimesSync(marker, later, later)
    }
    return readFileSync(file, options)
  })
  syncBuiltinESMExports()
  onTestFinished(() => {
    reading.mockRestore()
    syncBuiltinESMExports()
  })

  await expect(startNode({ dir: folder.dir })).rejects.toMatchObject(failure)
})
