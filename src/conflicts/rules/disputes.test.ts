/** The invariant of `disputeOf`, on arbitrary values and notes. They include what only a faulty peer would write. */
import { expect, test } from 'vitest'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { prng } from '../../base/prng.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { hiddenAmong, type FieldNotes } from '../../crdt/field-notes.ts'
import type { FieldDot } from '../../crdt/field-overlap.ts'
import { record } from '../../crdt/types/record.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import { digestOfHidden, disputeOf } from './disputes.ts'
import { byTime, cite, type CitedValue, type Dispute } from './finding.ts'

const key = 'order'
const field = { type: record.id, path: pathOf(['to']) }
const paths = [field.path, field.path, pathOf(['to', 'city']), pathOf(['to', 'zip'])]

interface Example {
  readonly live: readonly CitedValue[]
  readonly notes: FieldNotes
  readonly dispute: Dispute
}

/** Each value has a `seq` of its own, which is also its time. */
function exampleOf(seed: number): Example {
  const random = prng(seed)
  const someOf = <Item>(items: readonly Item[], share: number): Item[] => items.filter(() => random.chance(share))
  const values = [1, 2, 3, 4, 5, 6].map((seq) => {
    const write = { origin: 'a'.repeat(16) as OriginId, seq, time: seq, agent: 'ann', value: encodeValue(seq).slice() }
    return cite({ key, type: record.id, path: random.pick(paths) }, write)
  })
  const live = someOf(values, 0.5)
  const picks = someOf(values, 0.2).map((note) => ({
    note,
    kept: [random.pick(values)],
    rejected: someOf(values, 0.4),
  }))
  const picked = picks.flatMap((pick) => [
    ...pick.kept.map((value) => ({ ...value, pick, isKept: true })),
    ...pick.rejected.map((value) => ({ ...value, pick, isKept: false })),
  ])
  const laterWrites = someOf(live, 0.4).map((note) => ({
    type: note.type,
    path: note.path,
    note,
    original: random.pick(values),
    hidden: digestOfHidden(hiddenAmong(live)),
    dropped: random.pick([0, 1, 2]),
    isPlainRegister: false,
  }))
  const notes = { picks, picked, laterWrites, obsolete: [] }
  return { live, notes, dispute: disputeOf(key, field, live, notes) }
}

const examples = Array.from({ length: 1000 }, (_, seed) => exampleOf(seed))
const seqsOf = (values: readonly FieldDot[]): number[] => values.map(({ seq }) => seq)

function originalOf(value: CitedValue, { laterWrites }: FieldNotes): number {
  return (laterWrites.find(({ note }) => note.seq === value.seq)?.original ?? value).seq
}

test('the shown values are those that a read shows, and no value is listed twice', () => {
  for (const [seed, { live, dispute }] of examples.entries()) {
    const { shown, hidden, values } = dispute
    expect(seqsOf(shown), `seed ${seed}`).toEqual(seqsOf(live.filter((value) => !hiddenAmong(live).includes(value))))
    expect(seqsOf(values), `seed ${seed}`).toEqual([...new Set(seqsOf([...shown, ...hidden].sort(byTime)))])
  }
})

test('a live value is left out if and only if it is hidden, and a pick that is in effect has rejected it', () => {
  for (const [seed, { live, notes, dispute }] of examples.entries()) {
    const kept = new Set(notes.picks.flatMap((pick) => seqsOf(pick.kept)))
    const rejected = new Set(notes.picks.flatMap((pick) => seqsOf(pick.rejected)))
    const areInEffect = dispute.shown.every(
      (value) => kept.has(value.seq) || !(rejected.has(value.seq) || rejected.has(originalOf(value, notes))),
    )
    const expected = seqsOf(hiddenAmong(live)).filter((seq) => !(areInEffect && rejected.has(seq)))
    expect(seqsOf(dispute.hidden), `seed ${seed}`).toEqual(expected)
  }
})

test('a later write has an original only while the hidden values are those that its writer left', () => {
  for (const [seed, { live, notes, dispute }] of examples.entries()) {
    const isAsLeft = seqsOf(dispute.hidden).join() === seqsOf(hiddenAmong(live)).join()
    for (const { seq, isLater = false, original } of dispute.values) {
      const later = notes.laterWrites.find(({ note }) => note.seq === seq)
      expect(isLater, `seed ${seed}`).toBe(later !== undefined)
      expect(original?.seq, `seed ${seed}`).toBe(isAsLeft ? later?.original?.seq : undefined)
    }
  }
})
