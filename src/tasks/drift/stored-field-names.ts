/**
 * Maps field names to the literals under which drift records, repair tasks and audit lines store them. These values are
 * replicated, and nodes and workers of version 0.3 read and write them, so the stored names never change.
 */
import { asFields, type Fields } from '../../base/encoding/value.ts'

/** Renames the top-level fields of one record type. Fields that are not listed keep their names. */
interface StoredNames {
  readonly encode: (value: object) => Fields
  /** Accepts any value, and does not validate the fields. */
  readonly decode: (stored: unknown) => Fields
}

function storedNames(names: Readonly<Record<string, string>>): StoredNames {
  const toStored = new Map(Object.entries(names))
  const fromStored = new Map(Array.from(toStored, ([name, stored]) => [stored, name]))
  return {
    encode: (value) => rename(value as Fields, toStored, fromStored),
    decode: (stored) => rename(asFields(stored), fromStored, toStored),
  }
}

/**
 * Renames fields. An input field that already has one of the target names is dropped, so that it cannot be mistaken for
 * a renamed field.
 */
function rename(fields: Fields, names: ReadonlyMap<string, string>, targets: ReadonlyMap<string, string>): Fields {
  const entries = Object.entries(fields).filter(([name]) => !targets.has(name))
  return Object.fromEntries(entries.map(([name, value]) => [names.get(name) ?? name, value]))
}

export const differenceNames: StoredNames = storedNames({
  adapter: 'system',
  reason: 'why',
  plannedAction: 'would',
  externalId: 'thing',
  isOutOfBand: 'isOutside',
  skipReason: 'leftAlone',
  options: 'answers',
  escalation: 'question',
  decision: 'answer',
})

export const recordedStateNames: StoredNames = storedNames({
  externalIds: 'links',
  baseline: 'agreed',
  observed: 'looks',
})

export const resourceNames: StoredNames = storedNames({ desiredId: 'of', createdMs: 'bornMs' })

export const activityNames: StoredNames = storedNames({ lastHeartbeatMs: 'seenMs', lastProgressMs: 'movedMs' })

export const sweepNames: StoredNames = storedNames({ resourceCount: 'looked', isSystem: 'isOfSystem' })

export const detectedNames: StoredNames = storedNames({ outOfBand: 'outside', differences: 'things' })
