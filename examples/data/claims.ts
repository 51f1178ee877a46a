// A claim is a lease: it records which agent holds it, and until when. Its fence increases with each new holder.
import { SkeinError, openNode } from 'skein'

await using node = await openNode({ memory: true })
const seven = node.space('tasks').as({ agent: 'agent-7' }).claim('t-1')
const eight = node.space('tasks').as({ agent: 'agent-8' }).claim('t-1')

const held = await seven.acquire(60_000)
console.log('agent-7 holds it under fence', held.fence)

async function attempt(action: () => PromiseLike<unknown>): Promise<string> {
  try {
    await action()
    return 'done'
  } catch (error) {
    return error instanceof SkeinError ? `${error.code} (retry later: ${error.retryable})` : String(error)
  }
}
console.log('agent-8 acquires:', await attempt(() => eight.acquire(60_000)))

// Pass the fence to the resource that the work changes, which must reject a fence lower than the highest that it has
// seen. A holder that was paused and lost its claim then cannot do harm.
console.log('agent-7 renews under the same fence:', (await seven.renew(held.fence, 60_000)).fence)

seven.release(held.fence)
console.log('agent-8 holds it under fence', (await eight.acquire(60_000)).fence)
console.log('agent-7 renews its old one:', await attempt(() => seven.renew(held.fence, 60_000)))

// Deleting a claim forcibly releases it. The fence is retained, so that the next holder gets a higher one.
eight.delete()
const { holder, fence } = eight.get().value
console.log({ holder, fence })

// prints:
// agent-7 holds it under fence 1
// agent-8 acquires: claim_held (retry later: true)
// agent-7 renews under the same fence: 1
// agent-8 holds it under fence 2
// agent-7 renews its old one: stale_fence (retry later: false)
// { holder: null, fence: 2 }
