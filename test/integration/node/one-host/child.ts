/** One of several processes that share a directory. It writes on request, and reports acknowledged writes. */
import { openOrConnect } from '../../../../packages/client/local/index.ts'

const [dir = '', name = ''] = process.argv.slice(2)
const client = await openOrConnect({ dir, agent: name, timeoutMs: 120_000 })
const space = client.space('s')
let written = 0

process.on('message', (request: { readonly do: 'write' | 'close'; readonly count: number }) => {
  void (async () => {
    if (request.do === 'close') {
      await client.close()
      process.disconnect?.()
      return
    }
    const all: Promise<void>[] = []
    for (let i = 0; i < request.count; i++) {
      const item = `${name}-${written++}`
      const receipt = space.transact((tx) => {
        tx.counter('n').incr()
        tx.log('items').append(item)
      })
      all.push(receipt.durable.then(() => void process.send?.({ acknowledged: item })))
      if (i % 3 === 2) await new Promise((resolve) => setTimeout(resolve, 3))
    }
    await Promise.all(all)
    process.send?.({ done: true })
  })()
})
process.send?.({ ready: client.node })
