/**
 * Restricts who may state facts about a subject. The record `memory//authors` maps each subject to the names of its
 * authorized agents: `{ payments: ['ada'] }`. Facts by other agents that mention the subject are stored, but are marked
 * and ranked last.
 */
import { stemOf, tokenize } from './words.ts'
import { memoryPrefix } from './layout.ts'
import { memoryText, type Memory } from './names.ts'

/** The authorized agents, by subject. */
export type Authors = ReadonlyMap<string, ReadonlySet<string>>

/** This key cannot collide with the key of any subject. */
export const authorsEntry: string = `${memoryPrefix}/authors`

/** Every search checks all subjects, so their number is limited. Untuned. */
const maxSubjects = 100

/** Parses the authors record leniently, because any member may write it. */
export function parseAuthors(record: unknown): Authors {
  const all = Object.entries(Object(record) as Readonly<Record<string, unknown>>).slice(0, maxSubjects)
  return new Map(
    all.flatMap(([name, agents]) =>
      Array.isArray(agents) ? [[name, new Set(agents.filter((agent) => typeof agent === 'string'))] as const] : [],
    ),
  )
}

/** Reports whether the memory mentions a subject for which its author is not authorized. */
export function isUnconfirmed(authors: Authors, memory: Memory & { readonly by: string }): boolean {
  const restricted = [...authors].filter(([, agents]) => !agents.has(memory.by))
  if (restricted.length === 0) return false
  const words = new Set(splitPlainWords(`${memory.about} ${memoryText(memory)}`).map(stemOf))
  return restricted.some(([name]) => splitPlainWords(name).every((word) => words.has(stemOf(word))))
}

/** Splits text into words. An identifier yields only its components. */
export function splitPlainWords(text: string): readonly string[] {
  return tokenize(text.replaceAll(/[^\p{L}\p{N}\p{M}]+/gu, ' '))
}
