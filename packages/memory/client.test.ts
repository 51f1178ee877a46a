import { expect, test } from 'vitest'
import { openNode } from '../../src/index.ts'
import { memoryOf } from './client.ts'
import { memoryPlugin } from './plugin.ts'

test('memoryOf rejects an embedded node and its spaces with a clear error', async () => {
  await using node = await openNode({ memory: true, plugins: [memoryPlugin()] })
  for (const source of [node, node.space('team')]) expect(() => memoryOf(source as never)).toThrow('needs a client')
})
