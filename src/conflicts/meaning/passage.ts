/** A passage of a text with each writer's version of it, as conflicts, resolvers and detectors show it. */
import { listOf, object, string, type Serializable, type ValueOf } from '../../base/schema.ts'
import { dot } from '../../crdt/entry-version.ts'

const passageSide = object({
  agent: string,
  dots: { ...listOf(dot), description: "This writer's conflicting edits, oldest first." },
  text: { ...string, description: "The passage with this writer's edits, but without those of the other writers." },
  inserted: string,
  deleted: string,
})
/** What one writer did to a passage. */
export interface PassageSide extends Serializable<ValueOf<typeof passageSide>> {}

export const passage = object({
  key: string,
  merged: { ...string, description: 'The passage as it reads now.' },
  sides: listOf(passageSide),
})
export interface Passage extends Serializable<ValueOf<typeof passage>> {}
