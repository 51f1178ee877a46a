// @module-tag nightly
/** Long and random sessions of agents and people in one text. */
import { expect, test } from 'vitest'
import { History, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import {
  compact,
  documentAt,
  key,
  paragraph,
  run,
  textOfParagraph,
  YjsClient,
} from '../../test/support/conflicts/editors.test-kit.ts'
import { limits } from '../base/limits.ts'
import { prng } from '../base/prng.ts'
import { text } from '../crdt/types/text/text.ts'

test('[M63] an answer of 50,000 tokens is undone, although a person typed more than the journal keeps', () => {
  const history = new History(1)
  const [a] = history.sites as [Site]
  run(history, a, 'owner', 'insert', { at: 0, text: 'Question\n' })
  const ada = new YjsClient(history, a, 'ada')
  let at = ada.text.length
  for (let count = 0; count < 50_000; count++) {
    const token = count % 20 === 19 ? '.\n' : ' word'
    run(history, a, 'bot', 'insert', { at, text: token })
    at += token.length
    if (count % 5 > 0) continue
    ada.text.insert(count / 5, 'x')
    at++
    if (count % 500 === 0) a.commit()
  }
  expect(ada.text.length).toBeGreaterThan(limits.journalEdits)
  a.restart()
  expect(run(history, a, 'owner', 'undo', { agent: 'bot' })).toEqual({ edits: 50_000 })
  expect([a.read(key, text), a.ids()]).toEqual([ada.text.toJSON(), []])
}, 300_000)

/** Every inserted character is unique, so the promise can be checked on the text alone. */
test.each(Array.from({ length: 40 }, (_, seed) => seed))('[M60] no insertion vanishes unseen, seed %i', (seed) => {
  const random = prng(seed)
  const history = new History(3)
  const { sites } = history
  const clients = ['ada', 'bob', 'cy', 'robot'].map(
    (name) => new YjsClient(history, random.pick(sites), name, name === 'robot'),
  )
  const wanted = new Set<string>()
  for (let step = 0; step < 100; step++) {
    const client = random.pick(clients)
    const { doc, fragment } = client
    const character = String.fromCharCode(0x4e00 + step)
    const index = random.below(Math.max(1, fragment.length))
    const add = (): void => {
      wanted.add(character)
      fragment.insert(index, [paragraph({ insert: character })])
    }
    if (fragment.length === 0) {
      add()
      continue
    }
    const line = textOfParagraph(client, index)
    const [content, at] = [line.toJSON(), random.below(line.length + 1)]
    const type = (): void => {
      wanted.add(character)
      line.insert(at, character)
    }
    const erase = (): void => {
      wanted.delete(content.charAt(at))
      line.delete(at, Math.min(1, content.length - at))
    }
    const split = (): void => {
      line.delete(at, content.length - at)
      fragment.insert(index + 1, [paragraph({ insert: content.slice(at) })])
    }
    const joinOrDelete = (): void => {
      const before = index > 0 && random.chance(0.5) ? textOfParagraph(client, index - 1) : undefined
      before?.insert(before.length, content)
      if (before === undefined) for (const each of content) wanted.delete(each)
      fragment.delete(index, 1)
    }
    doc.transact(random.pick([add, type, type, type, erase, split, joinOrDelete]))
    if (random.chance(0.4)) random.pick(clients).connect(random.pick(sites))
    if (random.chance(0.1)) client.disconnect()
    if (random.chance(0.15)) history.exchange()
    if (random.chance(0.05)) random.pick(sites).restart()
  }
  const [a] = sites as [Site]
  for (const client of clients) client.connect(random.pick(sites))
  history.heal()
  compact(history, a)
  a.restart()
  history.heal()
  const versions = history.agreed().flatMap(({ passages = [] }) => passages.flatMap(({ sides }) => sides))
  const shown = documentAt(a).getXmlFragment('default').toJSON() + versions.map((side) => side.text).join('')
  expect([...wanted].filter((character) => !shown.includes(character))).toEqual([])
})
