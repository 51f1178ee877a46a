/**
 * Restricts who may state facts about a subject. The record `memory//authors` maps each subject to the names of its
 * authorized agents: `{ payments: ['ada'] }`. Facts by other agents that mention the subject are stored, but are marked
 * and ranked last.
 */
import { stemOf, tokenize } from './bm25.ts'
import { memoryPrefix } from './storage-layout.ts'
import { memoryText, type Memory } from './memory-type-and-subjects.ts'

/** The words of each subject, with its authorized agents. */
export type Authors = readonly { readonly words: readonly string[]; readonly agents: ReadonlySet<string> }[]

/**
 * The key of the authors record. Its double slash ensures that it cannot collide with the key of any memory about a
 * subject.
 */
export const authorsEntry: string = `${memoryPrefix}/authors`

/**
 * Maximum number of subjects that can have a list of authorized authors. The limit is needed because every search
 * checks all of them.
 */
const maxSubjects = 100
/** For the same reason, a text mentions a subject if it has this many of the subject's first words. */
const maxSubjectWords = 8

/** Parses the authors record leniently, because any member may write it. */
export function parseAuthors(record: unknown): Authors {
  const all = Object.entries(Object(record) as Readonly<Record<string, unknown>>).slice(0, maxSubjects)
  return all.flatMap(([name, agents]) => {
    if (!Array.isArray(agents)) return []
    const words = [...new Set(splitPlainWords(name))].slice(0, maxSubjectWords)
    return { words, agents: new Set(agents.filter((agent) => typeof agent === 'string')) }
  })
}

/** Reports whether the memory mentions a subject for which its author is not authorized. */
export function isUnconfirmed(authors: Authors, memory: Memory & { readonly by: string }): boolean {
  const restricted = authors.filter(({ agents }) => !agents.has(memory.by))
  if (restricted.length === 0) return false
  const words = new Set(splitPlainWords(`${memory.about} ${memoryText(memory)}`).map(stemOf))
  return restricted.some((subject) => subject.words.every((word) => words.has(stemOf(word))))
}

/** Splits text into words. An identifier yields only its components. */
function splitPlainWords(text: string): readonly string[] {
  return tokenize(text.replaceAll(/[^\p{L}\p{N}\p{M}]+/gu, ' '))
}
