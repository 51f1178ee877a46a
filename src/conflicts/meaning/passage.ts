/** A passage of a text with each writer's version of it, as conflicts, resolvers and detectors show it. */
import { boolean, listOf, object, string, type Serializable, type ValueOf } from '../../base/schema.ts'
import { dot } from '../../crdt/entry-version.ts'

const sideFields = {
  agent: string,
  dots: { ...listOf(dot), description: "This writer's conflicting edits, oldest first." },
  text: { ...string, description: "The passage with this writer's edits, but without those of the other writers." },
  inserted: string,
  deleted: string,
}
const passageSide = object(sideFields)
/** What one writer did to a passage. */
export interface PassageSide extends Serializable<ValueOf<typeof passageSide>> {}

const passageFields = { key: string, merged: { ...string, description: 'The passage as it reads now.' } }
const passage = object({ ...passageFields, sides: listOf(passageSide) })
export interface Passage extends Serializable<ValueOf<typeof passage>> {}

/** Stands for the name of a version in a choice that leaves a passage as it reads now. */
export const mergedVersion = 'merged'

export const disputedPassage = object({
  id: { ...string, description: 'Names it in the `passages` of a pick. It changes if a further edit collides here.' },
  ...passageFields,
  isSameEdit: { ...boolean, description: 'All sides made the same edit, which `keepOnce` keeps once.' },
  sides: listOf(object({ name: { ...string, description: 'Names this version in a pick.' }, ...sideFields })),
})
export interface DisputedPassage extends Serializable<ValueOf<typeof disputedPassage>> {}
