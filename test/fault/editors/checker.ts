/**
 * Judges a session by what users are promised: every acknowledged insertion is in the document, was deleted by a writer
 * who had seen it, or is shown in a conflict. Each insertion is a marker such as `ada17`, which is typed only once.
 * This file imports nothing, so that it shares no assumption with the node.
 */

export interface Event {
  readonly atMs: number
  /** The writer and where it was connected, or `fleet` for a fault. */
  readonly actor: string
  readonly action: string
  /** The blocks that an edit changed, as its writer saw them beforehand. */
  readonly saw?: string
  readonly inserted?: string
  /** The markers that the writer saw and meant to delete. A join or a split means to delete none. */
  readonly deleted?: readonly string[]
  readonly acknowledged?: readonly string[]
}

export interface FinalState {
  readonly text: string
  /** For each node, the text of all versions in the passages of its open conflicts. */
  readonly passages: readonly string[]
}

export const outcomes = ['kept', 'deleted', 'in conflict', 'at some nodes', 'never saved', 'LOST'] as const
export type Outcome = (typeof outcomes)[number]

export const markerPattern: RegExp = /[a-z]+\d+/g

export function markersIn(text: string): string[] {
  return text.match(markerPattern) ?? []
}

/** Returns the inserted markers by their outcome. `at some nodes` is in a conflict that not every node shows. */
export function judge(history: readonly Event[], { text, passages }: FinalState): Map<Outcome, string[]> {
  const kept = new Set(markersIn(text))
  const deleted = new Set(history.flatMap((event) => event.deleted ?? []))
  const acknowledged = new Set(history.flatMap((event) => event.acknowledged ?? []))
  const shown = passages.map((versions) => new Set(markersIn(versions)))
  const inserted = history.flatMap((event) => markersIn(event.inserted ?? ''))
  return Map.groupBy(inserted, (marker): Outcome => {
    if (kept.has(marker)) return 'kept'
    if (deleted.has(marker)) return 'deleted'
    const nodes = shown.filter((markers) => markers.has(marker)).length
    if (nodes > 0) return nodes === shown.length ? 'in conflict' : 'at some nodes'
    return acknowledged.has(marker) ? 'LOST' : 'never saved'
  })
}

/** Lists what happened to a marker, the faults, and the edits that removed or moved the words beside it. */
export function explain(history: readonly Event[], marker: string): string[] {
  const has = (text = ''): boolean => markersIn(text).includes(marker)
  const placings = history.filter(({ inserted, saw }) => has(inserted ?? saw))
  const neighbours = new Set(placings.flatMap(({ saw = '' }) => markersIn(saw)))
  const isRelevant = (event: Event): boolean =>
    event.actor === 'fleet' ||
    placings.includes(event) ||
    event.acknowledged?.includes(marker) === true ||
    (event.inserted === undefined && markersIn(event.saw ?? '').some((word) => neighbours.has(word)))
  return history.filter(isRelevant).map(describe)
}

export function describe({ atMs, actor, action, saw }: Event): string {
  return `${String(atMs).padStart(6)} ms  ${actor} ${action}${saw === undefined ? '' : `: ${JSON.stringify(saw)}`}`
}
