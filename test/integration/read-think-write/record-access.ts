/** The agent code that an embedded node and a client share. */
import type { AnyFields } from '../../../src/handles/space-schema-types.ts'
import type { AnySpace } from '../../../src/index.ts'
import type { Access, Assignment } from './agent.ts'

export function recordAccess(space: AnySpace, { isBlind }: Assignment): Access {
  return {
    async turn(key, think, random) {
      async function decide(card: AnyFields | undefined): Promise<AnyFields> {
        const fields = (await think(card)) as AnyFields
        // An update gives a field exactly the returned value, so it must return all of a nested object.
        const review = { ...(card?.['review'] as AnyFields), ...(fields['review'] as AnyFields) }
        return 'review' in fields ? { ...fields, review } : fields
      }
      const record = space.record(key)
      if (isBlind) return await record.set(await decide((await record.get()).value))
      if (random.chance(1 / 3)) {
        await record.update(decide)
        return
      }
      const card = await (random.chance(1 / 2) ? record.get() : space.first({ prefix: key }))
      if (card === undefined) throw new Error(`${key} is missing`)
      await card.update(await decide(card.value))
      think.acknowledge()
      await card.update(await decide(card.value))
    },
  }
}
