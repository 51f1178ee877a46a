/** A short run of `npm run test:suite -- memory-clients`, without faults and without the slow clients. */
import { expect, test } from 'vitest'
import { claude, http, javascript, langgraph, mcp } from './clients.ts'
import { trial } from './trial.ts'

test('every client finds the facts that were written, corrected and removed through the others', async () => {
  const clients = [javascript, http, langgraph, mcp, claude]
  expect(await trial({ clients, facts: [12, 12, 12, 12, 12], faults: false, seed: 1, log: () => undefined })).toEqual(
    [],
  )
})
