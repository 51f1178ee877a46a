/** Authors of a text, and undo of one agent's edits. */
import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
import { History, type Site } from '../../../../test/support/conflicts/conflicts.test-kit.ts'
import {
  compact,
  documentAt,
  key,
  paragraph,
  run,
  textOfParagraph,
  YjsClient,
} from '../../../../test/support/conflicts/editors.test-kit.ts'
import { limits } from '../../../base/limits.ts'
import { prng } from '../../../base/prng.ts'
import { cellKey } from '../../change-set.ts'
import { timeToMs } from '../../hybrid-clock.ts'
import { text } from './text.ts'
import { authoredTextOf } from './text-authors.ts'
import { EditJournal } from './text-journal.ts'
import { journalKey, journalType } from './text-sidecars.ts'

function start(): [History, Site, Site] {
  const history = new History(2)
  return [history, ...(history.sites as [Site, Site])]
}

function undo(history: History, site: Site, agent: string, since?: number): unknown {
  return run(history, site, 'owner', 'undo', { agent, since })
}

const journalAt = (site: Site) => site.space.entry(journalKey(key)).cells(journalType.id)

function authorsAt(site: Site): string[] {
  const runs = authoredTextOf(site.space.entry(key).cells(text.id), journalAt(site))
  return runs.map(({ paragraph: number, agent, text: characters }) => `${number} ${agent}: ${characters}`)
}

const unavailable = expect.objectContaining({ code: 'invalid_operation' }) as Error
const xmlAt = (site: Site): string => documentAt(site).getXmlFragment('default').toJSON()

test('[M63] undo restores marks and paragraphs at another node, after compaction and a restart', () => {
  const [history, a, b] = start()
  const ada = new YjsClient(history, a, 'ada')
  const heading = new Y.XmlElement('heading')
  heading.setAttribute('level', '2')
  heading.insert(0, [new Y.XmlText('Terms 😀')])
  const days = { insert: '7 days', attributes: { bold: {} } }
  ada.fragment.insert(0, [heading, paragraph({ insert: 'Pay within ' }, days, { insert: '.' })])
  const before = xmlAt(a)
  const bot = new YjsClient(history, a, 'bot', true)
  textOfParagraph(bot, 1).delete(4, 13)
  textOfParagraph(bot, 1).insert(4, 'never', { italic: {} })
  textOfParagraph(bot, 1).format(0, 3, { underline: {} })
  bot.retype('Terms', 'Rules', textOfParagraph(bot, 0))
  bot.fragment.delete(0, 1)
  bot.fragment.push([paragraph({ insert: 'Spam' })])
  ada.pull()
  ada.fragment.push([paragraph({ insert: 'Signed' })])
  compact(history, a)
  history.heal()
  b.restart()
  expect(authorsAt(b)).toEqual(['0 ada: Pay ', '0 bot: never', '0 ada: .', '1 bot: Spam', '2 ada: Signed'])

  expect(undo(history, b, 'bot')).toEqual({ edits: 15 })
  history.heal()
  ada.pull()
  expect([xmlAt(a), ada.fragment.toJSON()]).toEqual(Array(2).fill(`${before}<paragraph>Signed</paragraph>`))
  compact(history, a)
  expect(authorsAt(a)).toEqual(['0 ada: Terms 😀', '1 ada: Pay within 7 days.', '2 ada: Signed'])
  expect(undo(history, a, 'bot')).toEqual({ edits: 0 })
})

test.each([false, true])(
  "[M63] a person's text in the agent's paragraph stays; the agent deleted it: %s",
  (deletes) => {
    const [history, a] = start()
    const bot = new YjsClient(history, a, 'bot', true)
    const element = paragraph({ insert: 'Draft.' })
    element.setAttribute('align', 'left')
    bot.fragment.push([element])
    textOfParagraph(new YjsClient(history, a, 'ada'), 0).insert(6, 'Mine.')
    bot.pull()
    if (deletes) bot.fragment.delete(0, 1)
    undo(history, a, 'bot')
    expect(xmlAt(a)).toBe('<paragraph align="left">Mine.</paragraph>')
  },
)

test('[M63] undo restores the values of a map, except those that others have set since', () => {
  const [history, a] = start()
  const ada = new YjsClient(history, a, 'ada')
  const [adas, shape] = [ada.doc.getMap('board'), new Y.Map([['x', 1]])]
  for (const name of ['changed', 'removed', 'overruled', 'twice']) adas.set(name, 'ada')
  adas.set('shape', shape)
  const bot = new YjsClient(history, a, 'bot', true)
  const bots = bot.doc.getMap('board')
  for (const name of ['changed', 'overruled', 'twice', 'added']) bots.set(name, 'bot')
  for (const name of ['removed', 'shape']) bots.delete(name)
  ada.pull()
  for (const name of ['overruled', 'twice']) adas.set(name, 'later')
  bot.pull()
  bots.set('twice', 'bot')
  undo(history, a, 'bot')
  const expected = { changed: 'ada', removed: 'ada', overruled: 'later', twice: 'later', shape: { x: 1 } }
  expect(documentAt(a).getMap('board').toJSON()).toEqual(expected)
})

test('[M63] an edit inside a paragraph that an earlier undo restored can be undone', () => {
  const [history, a] = start()
  new YjsClient(history, a, 'ada').fragment.push([paragraph({ insert: 'Pay within 7 days.' })])
  run(history, a, 'bot', 'replace', { find: '7', text: '30' })
  new YjsClient(history, a, 'vandal', true).fragment.delete(0, 1)
  undo(history, a, 'vandal')
  expect(authorsAt(a)).toEqual(['0 ada: Pay within ', '0 bot: 30', '0 ada:  days.'])
  undo(history, a, 'bot')
  expect(xmlAt(a)).toBe('<paragraph>Pay within 7 days.</paragraph>')
})

test('[M63] `since` limits the undo, and concurrent undos restore the text once', () => {
  const [history, a, b] = start()
  run(history, a, 'ada', 'insert', { at: 0, text: 'Pay within 7 days.' })
  run(history, a, 'bot', 'replace', { find: '7', text: '30' })
  const since = (history.nowMs += 1000)
  run(history, a, 'bot', 'replace', { find: '30 days', text: 'a year' })
  history.heal()
  for (const site of [a, b]) expect(undo(history, site, 'bot', since)).toEqual({ edits: 1 })
  history.heal()
  expect([a.read(key, text), a.ids()]).toEqual(['Pay within 30 days.', []])
  undo(history, b, 'bot')
  expect(b.read(key, text)).toBe('Pay within 7 days.')
})

test('[M63] `since` divides the writes that share a record', () => {
  const [history, a] = start()
  const times = ['one', ' two', ' three', ' four'].map((word) => {
    run(history, a, 'bot', 'replace', { find: '', text: word })
    return history.nowMs
  })
  expect(EditJournal.of(journalAt(a)).records).toHaveLength(1)
  expect([undo(history, a, 'bot', times[2]), a.read(key, text)]).toEqual([{ edits: 2 }, 'one two'])
  expect([undo(history, a, 'bot'), a.read(key, text)]).toEqual([{ edits: 2 }, ''])
})

test('[M63] a deletion larger than a cell is undone', () => {
  const [history, a] = start()
  const long = 'word '.repeat(100_000)
  run(history, a, 'ada', 'insert', { at: 0, text: long })
  run(history, a, 'bot', 'delete', { at: 0, count: long.length })
  undo(history, a, 'bot')
  expect(a.read(key, text) === long).toBe(true)
})

/**
 * The oracle is the promise itself. Every character is unique, and is shown unless its insertion was undone or its
 * deletion stands.
 */
test.each([1, 2, 3, 4, 5, 6])('[M63] [M64] random edits and undos match the model, seed %i', (seed) => {
  const random = prng(seed)
  const [history, a, b] = start()
  const characters = new Map<string, { author: string; deleter?: string | undefined; isUndone?: true }>()
  /** Each text that was ever shown. Restored characters must keep their order relative to the others. */
  const shown: string[][] = []
  for (let step = 0; step < 120; step++) {
    const site = random.pick([a, b])
    const agent = random.pick(['one', 'two', 'three'])
    const current = Array.from(site.read(key, text) as string)
    const at = random.below(current.length + 1)
    if (random.chance(0.12)) {
      if (characters.size === 0) expect(() => undo(history, site, agent)).toThrow('there is no text')
      else undo(history, site, agent)
      for (const character of characters.values()) {
        if (character.author === agent) character.isUndone = true
        if (character.deleter === agent) character.deleter = undefined
      }
    } else if (random.chance(0.4)) {
      const deleted = current.slice(at, at + 1 + random.below(6))
      run(history, site, agent, 'delete', { at, count: deleted.length })
      for (const each of deleted) Object.assign(characters.get(each) ?? {}, { deleter: agent })
    } else {
      const added = Array.from({ length: 1 + random.below(5) }, (_, index) =>
        String.fromCharCode(0x4e00 + characters.size + index),
      )
      run(history, site, agent, 'insert', { at, text: added.join('') })
      for (const each of added) characters.set(each, { author: agent })
    }
    history.exchange()
    if (random.chance(0.05)) site.restart()
    const runs = authoredTextOf(site.space.entry(key).cells(text.id), journalAt(site))
    const actual = runs.flatMap((each) => Array.from(each.text, (character) => `${character} ${each.agent}`))
    const expected = [...characters].filter(([, { deleter, isUndone }]) => deleter === undefined && !isUndone)
    expect(actual.toSorted()).toEqual(expected.map(([character, { author }]) => `${character} ${author}`))
    shown.push(actual)
  }
  const last = shown.at(-1) as string[]
  for (const earlier of shown) {
    expect(last.filter((each) => earlier.includes(each))).toEqual(earlier.filter((each) => last.includes(each)))
  }
})

describe('[M63] undo fails, and changes nothing,', () => {
  test('if the edits were typed in an editor', () => {
    const [history, a] = start()
    new YjsClient(history, a, 'ada').text.insert(0, 'Mine.')
    compact(history, a)
    expect(() => undo(history, a, 'ada')).toThrow(unavailable)
    expect(a.read(key, text)).toBe('Mine.')
  })

  test.each([false, true])('if an edit has no record; compacted: %s', (isCompacted) => {
    const [history, a] = start()
    for (const word of ['one', 'two']) run(history, a, 'bot', 'replace', { find: '', text: word.repeat(200) })
    const [{ path }] = EditJournal.of(journalAt(a)).records as unknown as [{ path: string }]
    const entry = a.space.entry(journalKey(key))
    a.change('test', (change) =>
      change.repair(entry, cellKey(journalType.id, path), journalAt(a).get(path), undefined, 0),
    )
    if (isCompacted) compact(history, a)
    expect(() => undo(history, a, 'bot')).toThrow(unavailable)
    expect(a.read(key, text)).toBe('one'.repeat(200) + 'two'.repeat(200))
    expect(undo(history, a, 'bot', timeToMs(EditJournal.of(journalAt(a)).records[0]?.time ?? 0))).toEqual({ edits: 1 })
    expect(a.read(key, text)).toBe('one'.repeat(200))
  })

  test('if the deleted content was too large to record', () => {
    const [history, a] = start()
    for (const at of [0, 0]) run(history, a, 'ada', 'insert', { at, text: 'x'.repeat(500_000) })
    run(history, a, 'bot', 'delete', { at: 0, count: 999_999 })
    expect(() => undo(history, a, 'bot')).toThrow(unavailable)
    expect(a.read(key, text)).toBe('x')
  })

  test('if the journal has dropped some of the edits, while later ones can still be undone', () => {
    const [history, a] = start()
    const size = 100_000
    let since = 0
    for (let round = 0; round < limits.journalBytes / size + 3; round++) {
      run(history, a, 'ada', 'insert', { at: 0, text: 'x'.repeat(size) })
      since = history.nowMs += 1000
      run(history, a, 'bot', 'delete', { at: 0, count: size })
      a.commit()
    }
    const sizeBytes = [...journalAt(a).all()].reduce((sum, [, [sibling]]) => sum + (sibling?.value.length ?? 0), 0)
    expect(sizeBytes).toBeLessThan(limits.journalBytes + 2.1 * size)
    expect(() => undo(history, a, 'bot')).toThrow(unavailable)
    expect(a.read(key, text)).toBe('')
    expect(undo(history, a, 'bot', since)).toEqual({ edits: 1 })
    expect(a.read(key, text)).toHaveLength(size)
  })
})

test('a journal that outweighs the entry cache is not parsed again for each edit', () => {
  const [history, a] = start()
  run(history, a, 'bot', 'insert', { at: 0, text: 'x'.repeat(200_000) })
  const parsed = new Set<EditJournal>()
  for (let count = 0; count < 1500 && parsed.size < 2; count++) {
    run(history, a, 'bot', 'insert', { at: 0, text: 'x\n' })
    if (count % 100 === 0) a.commit()
    parsed.add(EditJournal.of(journalAt(a)))
  }
  expect(parsed.size).toBe(1)
})

test('[M64] deleting a text deletes its journal', () => {
  const [history, a, b] = start()
  run(history, a, 'bot', 'insert', { at: 0, text: 'secret' })
  history.heal()
  b.remove(key)
  history.heal()
  expect(journalAt(a).empty).toBe(true)
})
