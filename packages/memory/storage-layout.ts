/**
 * Storage layout of a space's memory. Each memory is one record:
 *
 *   memory/<labels of its subject>//<key>   { .skein/path, value, .skein/reason?, replaces?, .skein/annotation? }
 *
 * The bookkeeping fields have reserved names, so they are never in conflict. A removed fact leaves the tombstone
 * { removed: '', .skein/reason? }, which wins over concurrent adds, until a later add restores the fact. A value under a
 * key is deleted like any other record, so a concurrent update is a conflict.
 */
import { createHash } from 'node:crypto'
import { isObject, type Fields } from '@skein/core/base'
import { reservedPrefix, utf8Length } from '@skein/core/primitives'
import { subjectLabels, subjectName, memoryText, type Memory } from './memory-type-and-subjects.ts'
import { normalizeText } from './normalize-text.ts'

export const memoryPrefix = 'memory/'
/**
 * Prefix of the text files that Claude's memory tool writes. Each line is indexed separately: see
 * `MemoryIndex.changeFile`.
 */
export const filePrefix = 'file/'

/** The labels of the subject, and the key. It is written when the memory is added, and never changes. */
export const pathField: string = `${reservedPrefix}path`
export const reasonField: string = `${reservedPrefix}reason`
export const annotationField: string = `${reservedPrefix}annotation`
/** The embeddings that clients compute with their own models, by name. Writing one does not make a client the author. */
export const embeddingsField: string = `${reservedPrefix}embeddings`

/**
 * Precedes a record's key in that of its inventory: the set of its long texts' digests, and of the uploads in progress.
 * `packages/frameworks/long-values.ts` writes these entries.
 */
export const inventoryPrefix = 'long/'
/** Precedes a record's key in those of its long texts' pieces, and of the list of each text's pieces. */
export const piecesPrefix = 'long-parts/'

/** The record that names the space's embedding model. */
export const modelEntry: string = `${reservedPrefix}memory/model`

export function isMemoryKey(key: string): boolean {
  return key === modelEntry || key.startsWith(memoryPrefix) || key.startsWith(filePrefix)
}
/**
 * Maximum UTF-8 length of a label (one slash-separated part of a subject's name) in an entry key. A longer label is
 * replaced by its digest. With five labels, a key stays below `limits.keyBytes`.
 */
const maxLabelBytes = 80

function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('base64url').slice(0, 22)
}

/**
 * Encodes one part of a subject's name, or a memory's key, so that it is non-empty and has no slash. In an entry key,
 * `//` therefore always marks the end of the subject.
 */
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

/** Reports whether a key has the form that `entryOf` returns. No such key continues another with a slash. */
export function isMemoryId(key: string): boolean {
  return key.startsWith(memoryPrefix) && /^(?:[^/]+\/)+\/[^/]+$/.test(key)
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
  const normalized = normalizeText(text, 'NFC').trim()
  return digestOf(to === undefined ? normalized : JSON.stringify([normalized, to]))
}

/** Reports whether an entry holds a fact or, if it holds no memory, whether its key could be that of a fact. */
export function isFactEntry(entry: string, memory: Memory | undefined): boolean {
  if (memory === undefined) return /\/\/[\w-]{22}$/.test(entry)
  const { text, to } = memory.value
  return typeof text === 'string' && memory.key === keyOfText(text, typeof to === 'string' ? to : undefined)
}

/** Inverts `entryOf`, except for labels that were replaced by their digest. */
function pathInKey(entry: string): string[] {
  const labels = entry.slice(memoryPrefix.length).replace('//', '/').split('/')
  return labels.map((label) => (label === '#' ? '' : label.replaceAll(/%(?:25|2F|23)/g, decodeURIComponent)))
}

export function memoryRecord({ about, key, value, reason, replaces, annotation }: Memory): Fields {
  const path = [...subjectLabels(about), key]
  return {
    [pathField]: path,
    value,
    ...(reason !== undefined && { [reasonField]: reason }),
    ...(replaces !== undefined && { replaces }),
    ...(annotation !== undefined && { [annotationField]: annotation }),
  }
}

/**
 * Parses a memory record. Returns undefined if the memory was removed or the record has another shape. Also returns
 * undefined if the subject in the record does not match the entry's key. Permissions apply to keys, so without this
 * check a writer could use a permitted key to state facts about any other subject.
 */
export function parseMemory(entry: string, record: unknown): Memory | undefined {
  const fields = Object(record) as Readonly<Record<string, unknown>>
  // An update that met a deletion has no path.
  const { [pathField]: path = pathInKey(entry), [reasonField]: reason } = fields
  // No cell of the value is left if concurrent writers have each removed some of its fields.
  const { value = pathField in fields ? {} : undefined, replaces, removed, [annotationField]: annotation } = fields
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
    ...(typeof annotation === 'string' && { annotation }),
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
  const memory = parseMemory(key, record)
  if (memory === undefined) return { key, removed: true }
  const { to } = memory.value
  const text = memoryText(memory)
  const name = subjectLabels(memory.about).at(-1) ?? ''
  const meaning = embeddingInput(name, text)
  return { key, text: `${memory.about} ${text}`, meaning, name, ...(typeof to === 'string' && { to }) }
}

/** Only this much of a name is looked for in a text, because each of its words takes one pass over the text. */
const maxComparedCharacters = 32
const wordSeparators = /[-_.\s]+/g

/**
 * Returns the input for the embedding model: the text, prefixed with the subject's name. The prefix is omitted if the
 * text already contains the name, because repeating the name would make all texts about one subject look similar.
 * Measured: this input raises recall by up to 9 points.
 */
function embeddingInput(name: string, text: string): string {
  const words = name.slice(0, maxComparedCharacters).split(wordSeparators)
  const lower = text.toLowerCase()
  return words.every((word) => lower.includes(word.toLowerCase()))
    ? text
    : `${name.replaceAll(wordSeparators, ' ')}: ${text}`
}
