/**
 * Storage layout of a space's memory. Each memory is one record:
 *
 *   memory/<labels of its subject>//<key>   { path, value, reason?, replaces? }, or only { removed } once it was removed
 *
 * Both adding and removing use the `replace` operation, which removes only what its writer has seen. A removal
 * therefore wins over concurrent writes, and a later write restores the memory.
 */
import { createHash } from 'node:crypto'
import { utf8Length } from '../../src/base/bytes.ts'
import { isObject, type Fields } from '../../src/base/value.ts'
import { subjectLabels, subjectName, memoryText, type Memory } from './names.ts'

export const memoryPrefix = 'memory/'
/**
 * Prefix of the text files that Claude's memory tool writes. Each line is indexed separately: see
 * `MemoryIndex.changeFile`.
 */
export const filePrefix = 'file/'

export function isMemoryKey(key: string): boolean {
  return key.startsWith(memoryPrefix) || key.startsWith(filePrefix)
}
/**
 * Maximum UTF-8 length of a label in a key. A longer label is replaced by its digest. With five labels, a key stays
 * below `limits.keyBytes`.
 */
const maxLabelBytes = 80

function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('base64url').slice(0, 22)
}

/** Encodes a label so that it is non-empty and has no slash. `//` therefore always ends the subject. */
function encodeLabel(label: string): string {
  const name = label === '' ? '#' : label.replaceAll(/[%/#]/g, encodeURIComponent)
  return utf8Length(name) <= maxLabelBytes ? name : `#${digestOf(label)}`
}

/** Returns the key prefix of all memories about a subject and its descendants. */
export function prefixOf(about: string): string {
  return `${memoryPrefix}${subjectLabels(about)
    .map((label) => `${encodeLabel(label)}/`)
    .join('')}`
}

/** Returns the entry key of a memory, which is also its id. */
export function entryOf(about: string, key: string): string {
  return `${prefixOf(about)}/${encodeLabel(key)}`
}

/**
 * Derives a key from the content, so that the same fact, or the same relation to the same target, has one key
 * regardless of its author.
 */
export function keyOfText(text: string, to?: string): string {
  const normalized = text.normalize('NFC').trim()
  return digestOf(to === undefined ? normalized : JSON.stringify([normalized, to]))
}

export function memoryRecord({ about, key, value, reason, replaces }: Memory): Fields {
  const path = [...subjectLabels(about), key]
  return { path, value, ...(reason !== undefined && { reason }), ...(replaces !== undefined && { replaces }) }
}

/**
 * Parses a memory record. Returns undefined if the memory was removed or the record has another shape. The subject must
 * match the entry's key: permissions apply to keys, and permission to write about one subject must not extend to
 * another.
 */
export function memoryIn(entry: string, record: unknown): Memory | undefined {
  const { path, value, reason, replaces, removed } = Object(record) as Readonly<Record<string, unknown>>
  if (removed !== undefined || !Array.isArray(path) || path.length < 2) return undefined
  if (!path.every((label) => typeof label === 'string') || !isObject(value)) return undefined
  const about = subjectName(path.slice(0, -1))
  const key = path.at(-1) as string
  if (entryOf(about, key) !== entry) return undefined
  return {
    about,
    key,
    value,
    ...(typeof reason === 'string' && { reason }),
    ...(typeof replaces === 'string' && { replaces }),
  }
}

type IndexedMemory =
  /**
   * `meaning` is the input to the embedding model, `to` is the target subject of a relation, and `name` is the last
   * label of the subject.
   */
  { key: string; text: string; meaning: string; to?: string; name: string } | { key: string; removed: true }

/** Extracts the searchable part of an entry under `memoryPrefix`. */
export function toIndexedMemory(key: string, record: unknown): IndexedMemory {
  const memory = memoryIn(key, record)
  if (memory === undefined) return { key, removed: true }
  const { to } = memory.value
  const text = memoryText(memory)
  const name = subjectLabels(memory.about).at(-1) ?? ''
  const meaning = embeddingInput(name, text)
  return { key, text: `${memory.about} ${text}`, meaning, name, ...(typeof to === 'string' && { to }) }
}

/**
 * Returns the text to embed, prefixed with the subject's name unless it already contains it. Repeating the name would
 * cluster all texts about one subject, regardless of their content. Measured: recall rises by up to 9 points.
 */
function embeddingInput(name: string, text: string): string {
  const words = name.split(/[-_.\s]+/)
  const lower = text.toLowerCase()
  return words.every((word) => lower.includes(word.toLowerCase())) ? text : `${words.join(' ')}: ${text}`
}
