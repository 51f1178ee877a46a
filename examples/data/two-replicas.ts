import { defineSpace } from 'skein'
import { cluster } from 'skein/testing'

await using fleet = await cluster(2, { node: (index) => ({ memory: true, agent: index === 0 ? 'ada' : 'bob' }) })
const hotel = defineSpace({ rules: [{ rule: 'unique', field: 'room', prefix: 'booking/' }] })
const spaces = fleet.nodes.map((node) => node.space('hotel', hotel))
await fleet.converged()

/** At the same moment, each agent books the room at its own node. */
async function book(room: number): Promise<number> {
  const bookings = spaces.map((space, guest) => space.record(`booking/${room}/${guest}`).create({ room }))
  return (await Promise.allSettled(bookings)).filter(({ status }) => status === 'fulfilled').length
}

console.log('bookings while connected:', await book(11))

await fleet.partition([0], [1])
console.log('bookings in a partition:', await book(12))
for (const space of spaces) await space.counter('calls').incr(100)

await fleet.heal()
await fleet.converged()
console.log('calls:', spaces[0]?.counter('calls').get().value)
for await (const { rule, keys } of fleet.nodes[0].conflicts.list()) console.log('conflict:', rule, keys)

// prints:
// bookings while connected: 1
// bookings in a partition: 2
// calls: 200
// conflict: unique [ 'booking/12/0', 'booking/12/1' ]
