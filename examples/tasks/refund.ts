import { connect } from 'skein/client'
import { createWorker } from 'skein/worker'

const client = await connect({ agent: 'shop-1' }) // the node of this machine
const refund = createWorker(client.space('shop')).task('refund', {
  key: (order: string) => order, // one refund for each order
  run: async (order, { idempotencyKey }) => {
    console.log(`the bank pays for order ${order}`) // call your bank here, with this key
    return { id: `re_${order}`, key: idempotencyKey }
  },
  once: { receipt: ({ id }) => id, idempotencyWindowMs: 24 * 60 * 60_000 }, // the bank deduplicates by key for a day
})
console.log((await refund('9')).receipt)
await client.close()
