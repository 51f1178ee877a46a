// Crashes and partitions cannot overspend a budget, because a node spends only the escrow rights that it holds.
import { SkeinError, openNode } from 'skein'

await using node = await openNode({ memory: true })
const tokens = node.space('fleet').budget('tokens')

// This node grants the amount, so it holds the rights.
tokens.grant(1_000)
tokens.spend(300)

// If the cost is known only later, reserve an amount first, then settle the real cost.
const { id } = tokens.reserve(500).result
console.log('while reserved:', show())
tokens.settle(id, 420)
console.log('when settled:', show())

// A spend that exceeds this node's rights is rejected, and changes nothing.
try {
  tokens.spend(281)
} catch (error) {
  if (!(error instanceof SkeinError)) throw error
  console.log(error.code, error.details['available'])
}

// Refund a reservation that was not needed. Unspent amounts can be revoked.
tokens.refund(tokens.reserve(100).result.id)
tokens.revoke(80)
console.log('at the end:', show(), 'revoked', tokens.get().value.revoked)

// Await the spend before real money moves. From then on, it survives a power failure.
await tokens.spend(1)

function show(): string {
  const { granted, spent, held, available } = tokens.get().value
  return `granted ${granted}, spent ${spent}, held ${held}, available ${available}`
}

// prints:
// while reserved: granted 1000, spent 300, held 500, available 200
// when settled: granted 1000, spent 720, held 0, available 280
// budget_exceeded 280
// at the end: granted 1000, spent 720, held 0, available 200 revoked 80
