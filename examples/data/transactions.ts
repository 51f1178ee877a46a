// A transaction is atomic, and conditional on what it reads. Three nodes try to spend the same 100.
import type { AnySpace } from 'skein'
import { cluster } from 'skein/testing'

/** The same function works on an embedded node and through a client. */
function transfer(bank: AnySpace, from: string, to: string, amount: number): Promise<string> {
  return bank.transact(async (tx) => {
    const payer = tx.record<{ balance: number }>(from)
    const payee = tx.record<{ balance: number }>(to)
    const funds = (await payer.get()).value?.balance ?? 0
    if (funds < amount) return 'insufficient funds'
    payer.set({ balance: funds - amount })
    payee.set({ balance: ((await payee.get()).value?.balance ?? 0) + amount })
    return 'paid'
  })
}

await using fleet = await cluster(3, { node: { memory: true, agent: 'teller' } })
await fleet.nodes[0].space('bank').record('ada').set({ balance: 100 })
await fleet.converged()

const outcomes = await Promise.all(fleet.nodes.map((node) => transfer(node.space('bank'), 'ada', 'bob', 100)))
console.log(outcomes.sort())

await fleet.converged()
console.log('bob has', fleet.nodes[0].space('bank').record('bob').get().value)

// prints:
// [ 'insufficient funds', 'insufficient funds', 'paid' ]
// bob has { balance: 100 }
