import { defineSpace } from 'skein'
import { cluster } from 'skein/testing'

await using fleet = await cluster(2, { node: (index) => ({ memory: true, agent: index === 0 ? 'ada' : 'bob' }) })
const waitlist = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const hotel = defineSpace({ rules: [{ rule: 'overlap', by: ['room'], start: 'arrives', end: 'leaves', ...waitlist }] })
const [ada, bob] = [fleet.nodes[0].space('hotel', hotel), fleet.nodes[1].space('hotel', hotel)]
await fleet.converged()

/** At the same moment, each agent books the room at its own node. */
async function book(room: number): Promise<number> {
  const stays = await Promise.allSettled([
    ada.record(`stay/${room}a`).create({ room, arrives: '2027-03-01', leaves: '2027-03-05' }),
    bob.record(`stay/${room}b`).create({ room, arrives: '2027-03-03', leaves: '2027-03-08' }),
  ])
  return stays.filter(({ status }) => status === 'fulfilled').length
}

console.log('stays while connected:', await book(11))
await fleet.partition([0], [1])
console.log('stays in a partition:', await book(12))
await fleet.heal()
await fleet.converged()

const { conflicts } = fleet.nodes[1]
for await (const { id, revision, rule, keys } of conflicts.list()) {
  await conflicts.resolve(id, { revision, choice: { kind: 'pick', side: 'ada' } })
  console.log(rule, keys, bob.record('stay/12b').get().value?.['status'])
}

// prints:
// stays while connected: 1
// stays in a partition: 2
// overlap [ 'stay/12a', 'stay/12b' ] waitlisted
