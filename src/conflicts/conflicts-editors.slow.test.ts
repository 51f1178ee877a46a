// @module-tag nightly
/** Conflicts between agents and people who edit one text. */
import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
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
import { text } from '../crdt/types/text/text.ts'
import type { Conflict } from './resolve/evidence.ts'

const contract = 'Terms\nPay within 7 days.\nSigned'

function start(initial: string = contract): [History, Site, Site] {
  const history = new History(3)
  const [a, b] = history.sites as [Site, Site]
  a.declare([{ rule: 'text' }, { rule: 'document' }])
  if (initial !== '') run(history, a, 'owner', 'insert', { at: 0, text: initial })
  history.heal()
  return [history, a, b]
}

function replace(history: History, site: Site, find: string, replacement: string, agent: string = 'bot'): void {
  run(history, site, agent, 'replace', { find, text: replacement })
}

/** Returns the only open conflict, after checking that every node has it and no other. */
function onlyConflict(history: History): Conflict {
  history.heal()
  const open = history.agreed().filter(({ state }) => state === 'open')
  expect(open).toHaveLength(1)
  return open[0] as Conflict
}

function versionsOf({ passages = [] }: Conflict): object[] {
  return passages.map(({ sides }) => Object.fromEntries(sides.map((side) => [side.agent, side.text])))
}

function keep(site: Site, { id }: Conflict, side: string): void {
  site.resolve(id, { kind: 'pick', side })
}

function expectEverywhere(history: History, expected: string): void {
  history.heal()
  for (const site of history.sites) expect([site.read(key, text), site.open()]).toEqual([expected, []])
}

/** Starts with a rich text, which Ada has open at node b. */
function startRich(...lines: readonly string[]): [History, Site, Site, YjsClient] {
  const [history, a, b] = start('')
  const ada = new YjsClient(history, b, 'ada')
  ada.fragment.insert(
    0,
    lines.map((insert) => paragraph({ insert })),
  )
  history.heal()
  return [history, a, b, ada]
}

function expectParagraphs(history: History, expected: string): void {
  expectEverywhere(history, '')
  const xml = expected
    .split('\n')
    .map((line) => `<paragraph>${line}</paragraph>`)
    .join('')
  for (const site of history.sites) expect(documentAt(site).getXmlFragment('default').toJSON()).toBe(xml)
}

type Separation = (history: History, a: Site, b: Site, ada: YjsClient, edit: () => void) => void

/** Ways in which Ada, an editor at node b, is apart from an agent at node a while both edit. */
const separations: Record<string, Separation> = {
  "reconnects at the agent's node": (_, a, __, ada, edit) => {
    ada.disconnect()
    edit()
    ada.connect(a)
  },
  'reconnects at another node': (history, _, b, ada, edit) => {
    ada.disconnect()
    edit()
    history.heal()
    ada.connect(b)
  },
  "reconnects at a node that lacks the agent's edit": (_, __, b, ada, edit) => {
    ada.disconnect()
    edit()
    ada.connect(b)
  },
  'reconnects after a compaction and a restart': (history, a, b, ada, edit) => {
    ada.disconnect()
    edit()
    compact(history, a)
    history.heal()
    b.restart()
    ada.connect(b)
  },
  'reconnects at one node, and then at another that lacks her edit': (history, a, b, ada, edit) => {
    ada.disconnect()
    edit()
    history.heal()
    ada.connect(a)
    ada.connect(b)
  },
  'is online at a partitioned node': (_, __, ___, ____, edit) => edit(),
  'is online at a partitioned node, which catches up by snapshot': (history, a, b, _, edit) => {
    edit()
    for (const site of [a, b]) compact(history, site)
    for (const site of [a, b]) site.prune()
    a.merge(b)
    for (const site of history.sites.slice(1)) site.merge(a)
  },
  'is online at a partitioned node, and both nodes compact': (history, a, b, _, edit) => {
    edit()
    compact(history, b)
    ;[a, b].forEach((site) => site.restart())
    history.heal()
    compact(history, a)
  },
}

describe.each(Object.entries(separations))('an editor that %s', (_, separate) => {
  describe.each([
    ['the same words', '7 days', '30 days', '7 days', 'two weeks', 'Pay within two weeks.'],
    ['other words of the line', '7', '30', 'days', 'weeks', 'Pay within 7 weeks.'],
    ['more words than the agent', '7', '30', 'within 7 days', 'by May', 'Pay by May.'],
  ])('and retypes %s', (__, find, replacement, passage, typed, adasVersion) => {
    test.each(['ada', 'bot'])('[M60] [M61] opens one conflict, and keeping %s undoes nothing else', (winner) => {
      const [history, a, b] = start()
      const ada = new YjsClient(history, b, 'ada')
      separate(history, a, b, ada, () => {
        replace(history, a, find, replacement)
        replace(history, a, 'Signed', 'Signed by us')
        ada.retype(passage, typed)
        ada.retype('Terms', 'Conditions')
      })
      const conflict = onlyConflict(history)
      const versions = { ada: adasVersion, bot: 'Pay within 30 days.' }
      expect(versionsOf(conflict)).toEqual([versions])

      ada.pull()
      ada.retype('Pay', 'Please pay')
      history.heal()
      expect(onlyConflict(history).revision).toBe(conflict.revision)
      keep(a, conflict, winner)
      expectEverywhere(history, `Conditions\n${versions[winner as 'ada'].replace('Pay', 'Please pay')}\nSigned by us`)
    })
  })

  test("[M60] opens no conflict if it changes another line than the agent's", () => {
    const [history, a, b] = start()
    const ada = new YjsClient(history, b, 'ada')
    separate(history, a, b, ada, () => {
      replace(history, a, '7 days', '30 days')
      ada.retype('Terms', 'Conditions')
    })
    expectEverywhere(history, 'Conditions\nPay within 30 days.\nSigned')
  })

  describe.each([
    ['joins', 'One.\nTwo words.', 'One. Two words.', 'One.\n'],
    ['deletes', 'Two words.\n', '', ''],
  ])('while the agent %s a paragraph,', (__, find, replacement, context) => {
    test.each([0, 3, 10])('[M60] [M61] types into it at %i, and can keep her sentence', (at) => {
      const [history, a, b, ada] = startRich('One.', 'Two words.', 'Three.')
      separate(history, a, b, ada, () => {
        replace(history, a, find, replacement)
        textOfParagraph(ada, 1).insert(at, ' On the train.')
      })
      const typed = `${'Two words.'.slice(0, at)} On the train.${'Two words.'.slice(at)}`
      const conflict = onlyConflict(history)
      expect(versionsOf(conflict)).toEqual([{ ada: context + typed, bot: replacement }])
      keep(a, conflict, 'ada')
      expectParagraphs(history, `One.\n${typed}\nThree.`)
    })
  })

  test.each(['ada', 'bot'] as const)('[M61] and splits the paragraph that the agent edits: keeping %s', (winner) => {
    const [history, a, b, ada] = startRich('Title', 'Hello. Pay within 7 days.')
    separate(history, a, b, ada, () => {
      replace(history, a, '7 days', '30 days')
      textOfParagraph(ada, 0).insert(5, '!')
      // This is what y-prosemirror writes for Enter in the middle of a paragraph.
      ada.doc.transact(() => {
        textOfParagraph(ada, 1).delete(6, 19)
        ada.fragment.push([paragraph({ insert: 'Pay within 7 days.' })])
      })
      textOfParagraph(ada, 2).insert(3, ' us')
    })
    const versions = { ada: 'Hello.\nPay us within 7 days.', bot: 'Hello. Pay within 30 days.' }
    const conflict = onlyConflict(history)
    expect(versionsOf(conflict)).toEqual([versions])
    keep(a, conflict, winner)
    expectParagraphs(history, `Title!\n${versions[winner]}`)
  })

  test('[M61] and moves the paragraph that the agent edits: a pick leaves one copy', () => {
    const [history, a, b, ada] = startRich('Pay within 7 days.', 'Two', 'Three')
    separate(history, a, b, ada, () => {
      replace(history, a, '7', '30')
      ada.fragment.delete(0, 1)
      ada.fragment.push([paragraph({ insert: 'Pay within 7 days.' })])
    })
    keep(a, onlyConflict(history), 'bot')
    expectParagraphs(history, 'Pay within 30 days.\nTwo\nThree')
  })

  test('[M60] and only deletes a word of a paragraph that the agent joins', () => {
    const [history, a, b, ada] = startRich('One.', 'Do not pay.')
    separate(history, a, b, ada, () => {
      replace(history, a, 'One.\nDo', 'One. Do')
      textOfParagraph(ada, 1).delete(2, 4)
    })
    expect(versionsOf(onlyConflict(history))).toEqual([{ ada: 'One.\nDo pay.', bot: 'One. Do not pay.' }])
  })

  test('[M63] gets her vanished sentence back when the agent is undone', () => {
    const [history, a, b, ada] = startRich('One.', 'Two.')
    separate(history, a, b, ada, () => {
      replace(history, a, '\nTwo.', '')
      textOfParagraph(ada, 1).insert(4, ' Mine.')
    })
    a.resolve(onlyConflict(history).id, { kind: 'dismiss' })
    run(history, a, 'owner', 'undo', { agent: 'bot' })
    expectParagraphs(history, 'One.\nTwo. Mine.')
  })

  test.each([
    ['ada', '<paragraph>Pay within <bold>two weeks</bold>.</paragraph><paragraph>End</paragraph>'],
    ['bot', '<paragraph>End</paragraph>'],
  ])('[M61] and types into a paragraph that the agent deletes: keeping %s', (winner, expected) => {
    const [history, a, b] = start('')
    const ada = new YjsClient(history, b, 'ada')
    const days = { insert: '7 days', attributes: { bold: {} } }
    ada.fragment.insert(0, [paragraph({ insert: 'Pay within ' }, days, { insert: '.' }), paragraph({ insert: 'End' })])
    history.heal()
    const bot = new YjsClient(history, a, 'bot', true)
    separate(history, a, b, ada, () => {
      bot.fragment.delete(0, 1)
      textOfParagraph(ada, 0).insert(12, 'two week')
      textOfParagraph(ada, 0).delete(20, 4)
      textOfParagraph(ada, 0).delete(11, 1)
    })
    const conflict = onlyConflict(history)
    expect(versionsOf(conflict)).toEqual([{ ada: 'Pay within two weeks.', bot: '' }])
    keep(b, conflict, winner)
    history.heal()
    expect(documentAt(a).getXmlFragment('default').toJSON()).toBe(expected)
  })
})

test("[M60] an editor that saw the agent's edit before it went offline opens no conflict, even if it resends that edit", () => {
  const [history, a, b] = start()
  replace(history, a, '7 days', '30 days')
  const ada = new YjsClient(history, a, 'ada')
  ada.disconnect()
  ada.retype('within 30 days', 'by May')
  ada.connect(b)
  expectEverywhere(history, 'Terms\nPay by May.\nSigned')
})

describe("an editor that resends another's keys, which its node had only shown before it crashed,", () => {
  /** Ada keeps typing in the line of those keys, beyond a partition. */
  function resend(editOffline: (bob: YjsClient) => void): [History, Site] {
    const [history, a, b] = start()
    const [ada, bob] = [new YjsClient(history, a, 'ada'), new YjsClient(history, b, 'bob')]
    ada.retype('7', '30')
    Y.applyUpdate(bob.doc, Y.encodeStateAsUpdate(ada.doc), bob)
    bob.disconnect()
    ada.retype('.', ' net.')
    editOffline(bob)
    bob.connect(b)
    return [history, a]
  }

  test('[M62] opens no conflict if it made no edit of its own', () => {
    const [history] = resend(() => {})
    expectEverywhere(history, 'Terms\nPay within 30 days net.\nSigned')
  })

  test('[M60] opens a conflict if it typed in that line', () => {
    const [history] = resend((bob) => bob.text.insert('Terms\nPay'.length, ' us'))
    expect(versionsOf(onlyConflict(history))).toEqual([
      { ada: 'Pay within 30 days net.', bob: 'Pay us within 30 days.' },
    ])
  })

  test('[M60] opens a conflict if it only deleted in that line', () => {
    const [history] = resend((bob) => bob.retype('within ', ''))
    expect(versionsOf(onlyConflict(history))).toEqual([{ ada: 'Pay within 30 days net.', bob: 'Pay 30 days.' }])
  })

  test('loses nothing if it typed in another line, although that opens a needless conflict', () => {
    const [history, a] = resend((bob) => bob.text.insert(0, 'Our '))
    a.resolve(onlyConflict(history).id, { kind: 'dismiss' })
    expectEverywhere(history, 'Our Terms\nPay within 30 days net.\nSigned')
  })
})

test("[M60] an editor that deletes the sentence around the agent's edit opens a conflict", () => {
  const [history, a] = start()
  const ada = new YjsClient(history, a, 'ada')
  ada.disconnect()
  run(history, a, 'bot', 'insert', { at: 17, text: 'about ' })
  ada.retype(' within 7 days', '')
  ada.connect(a)
  expect(versionsOf(onlyConflict(history))).toEqual([{ ada: 'Pay.', bot: 'Pay within about 7 days.' }])
})

test('[M60] a stale update without a state vector opens a conflict too', () => {
  const [history, a] = start()
  const ada = new YjsClient(history, a, 'ada')
  replace(history, a, '7 days', '30 days')
  ada.doc.transact(() => ada.retype('7 days', 'two weeks'))
  expect(versionsOf(onlyConflict(history))).toEqual([{ ada: 'Pay within two weeks.', bot: 'Pay within 30 days.' }])
})

test('[M61] two nodes that keep the same version concurrently restore its text once', () => {
  const [history, a, b] = start()
  const ada = new YjsClient(history, b, 'ada')
  replace(history, a, '7', '30')
  ada.retype('within 7 days', 'by May')
  const conflict = onlyConflict(history)
  for (const site of [a, b]) keep(site, conflict, 'bot')
  expectEverywhere(history, 'Terms\nPay within 30 days.\nSigned')
})

test('[M61] a version whose text is no longer stored cannot be kept, and nothing changes', () => {
  const tail = ' and so on'.repeat(50_000)
  const [history, a, b] = start(`Pay within 7 days${tail}`)
  replace(history, a, '', tail)
  history.heal()
  const ada = new YjsClient(history, b, 'ada')
  replace(history, a, '7', '30')
  ada.text.delete(4, ada.text.length - 4)
  history.heal()
  compact(history, b)
  const conflict = onlyConflict(history)
  expect(() => keep(a, conflict, 'bot')).toThrow(expect.objectContaining({ code: 'invalid_operation' }))
  expect(a.read(key, text)).toBe('Pay 30')
  keep(a, conflict, 'ada')
  expectEverywhere(history, 'Pay ')
})

test.each([
  ['ada', 'Terms\nPay within two weeks.\nSigned'],
  ['bot', contract],
])("[M63] undoing the agent after keeping %s's version", (winner, expected) => {
  const [history, a, b] = start()
  const ada = new YjsClient(history, b, 'ada')
  ada.disconnect()
  replace(history, a, '7 days', '30 days')
  ada.retype('7 days', 'two weeks')
  ada.connect(a)
  keep(a, onlyConflict(history), winner)
  run(history, a, 'owner', 'undo', { agent: 'bot' })
  expectEverywhere(history, expected)
})

describe('[M62] two people', () => {
  const steps: Record<string, (client: YjsClient, round: number) => void> = {
    'type at one place': ({ text: own }) => own.insert(3, 'x'),
    'drag one shape': ({ doc }, round) => void doc.getMap('board').set('shape', { x: round, by: doc.clientID }),
  }

  test.each(Object.entries(steps))('who %s and see each other open no conflict', (_, step) => {
    const [history, a, b] = start()
    const people = [new YjsClient(history, a, 'ada'), new YjsClient(history, b, 'bob'), new YjsClient(history, b, 'cy')]
    replace(history, a, 'Signed', 'Sealed')
    for (let round = 0; round < 20; round++) {
      for (const person of people) step(person, round)
      history.heal()
      for (const person of people) person.pull()
    }
    for (const site of history.sites) expect(site.ids()).toEqual([])
  })

  test.each(Object.entries(separations).filter(([name]) => name.startsWith('reconnects')))(
    'of whom one is offline and %s open one conflict',
    (_, separate) => {
      const [history, a, b] = start()
      const [ada, bob] = [new YjsClient(history, b, 'ada'), new YjsClient(history, a, 'bob')]
      separate(history, a, b, ada, () => {
        bob.retype('7', '30')
        ada.retype('days', 'weeks')
      })
      const conflict = onlyConflict(history)
      expect(versionsOf(conflict)).toEqual([{ ada: 'Pay within 7 weeks.', bob: 'Pay within 30 days.' }])
      keep(a, conflict, 'ada')
      expectEverywhere(history, 'Terms\nPay within 7 weeks.\nSigned')
    },
  )

  test.each(['before it', 'after it', 'at another node'])(
    'who are online open one conflict if text vanishes with a paragraph whose deletion is stored %s',
    (order) => {
      const [history, a, b, ada] = startRich('One.', 'Two.')
      const bob = new YjsClient(history, order === 'at another node' ? a : b, 'bob')
      if (order === 'before it') bob.fragment.delete(1, 1)
      textOfParagraph(ada, 1).insert(4, ' Mine')
      textOfParagraph(ada, 1).insert(9, ' too.')
      if (order !== 'before it') bob.fragment.delete(1, 1)
      expect(versionsOf(onlyConflict(history))).toEqual([{ ada: 'Two. Mine too.', bob: '' }])
    },
  )

  test.each(Object.entries(steps))('who %s seconds apart, at partitioned nodes, open one', (_, step) => {
    const [history, a, b] = start()
    const [ada, bob] = [new YjsClient(history, a, 'ada'), new YjsClient(history, b, 'bob')]
    step(ada, 0)
    history.nowMs += limits.typingTogetherMs + 1
    step(bob, 0)
    onlyConflict(history)
  })
})

test.each([
  ['both insert at one position', ['insert', { at: 4, text: 'one' }], ['insert', { at: 4, text: 'two' }], 1],
  ['one inserts into what the other deletes', ['insert', { at: 6, text: 'one' }], ['delete', { at: 4, count: 6 }], 1],
  ['both delete overlapping ranges', ['delete', { at: 4, count: 6 }], ['delete', { at: 8, count: 8 }], 1],
  ['both delete the same range', ['delete', { at: 4, count: 6 }], ['delete', { at: 4, count: 6 }], 0],
] as const)('[M60] edits are compared despite many later edits elsewhere: %s', (_, first, second, count) => {
  const [history, a, b] = start('The quick brown fox jumps over the lazy dog.\n'.repeat(20))
  run(history, a, 'ada', first[0], first[1])
  run(history, b, 'bob', second[0], second[1])
  for (let at = 0; at <= limits.conflictCandidates; at++) {
    run(history, a, 'ada', 'insert', { at: 100 + at, text: 'x' })
    run(history, b, 'bob', 'insert', { at: 500 + at, text: 'y' })
  }
  history.heal()
  expect(a.ids()).toHaveLength(count)
})

test('[M4] a collision is found after the log is pruned, and reaches a node that gets only a snapshot', () => {
  const [history, a, b] = start()
  const third = history.sites[2] as Site
  replace(history, a, '7 days', '30 days')
  replace(history, b, '7 days', 'two weeks', 'ada')
  a.prune()
  a.pullAll(b)
  third.merge(a)
  expect(third.only()).toMatchObject({ rule: 'text', sides: [{ name: 'bot' }, { name: 'ada' }] })
})

test('[M16] deleting the text ends the conflict', () => {
  const [history, a, b] = start()
  for (const site of [a, b]) replace(history, site, '7 days', site.node, site.node)
  onlyConflict(history)
  a.remove(key)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'agent-a' }] }])
})

test('[M62] an edit that two nodes store is no conflict, and neither is what follows it', () => {
  const [history, a, b] = startRich('One.', 'Two.')
  const bot = new YjsClient(history, a, 'bot', true)
  bot.doc.on('update', (update) => run(history, b, 'bot', 'update', { update }))
  bot.retype('Two', 'Three', textOfParagraph(bot, 1))
  replace(history, b, 'Three', 'Four', 'other')
  replace(history, b, '\nFour.', '', 'other')
  expectParagraphs(history, 'One.')
})

test('[M62] an agent that streams opens no conflict with a person who types elsewhere, or who appends lines', () => {
  const [history, a, b] = start()
  const ada = new YjsClient(history, b, 'ada')
  ada.text.insert(contract.length, '\nA line')
  for (const token of ['\nAn', ' answer', '.\n', 'More']) {
    replace(history, a, '', token)
    ada.text.insert(0, 'x')
    history.heal()
  }
  expect(history.agreed()).toEqual([])
})

test('[M61] a pick keeps the part of a stream that the picked side had seen', () => {
  const [history, a] = start('Answer:')
  replace(history, a, '', ' one')
  const ada = new YjsClient(history, a, 'ada')
  ada.disconnect()
  replace(history, a, '', ' two')
  ada.retype('Answer', 'Reply')
  ada.connect(a)
  replace(history, a, '', ' three')
  keep(a, onlyConflict(history), 'ada')
  expectEverywhere(history, 'Reply: one three')
})

test('[M61] a line break that is typed between two edits later leaves them in one passage', () => {
  const [history, a, b] = start()
  replace(history, a, '7', '30')
  replace(history, b, 'Pay', 'Settle', 'ada')
  history.heal()
  replace(history, a, ' within', '\nwithin', 'owner')
  keep(a, onlyConflict(history), 'ada')
  expectEverywhere(history, 'Terms\nSettle\nwithin 7 days.\nSigned')
})

test('[M61] opposite picks reopen the conflict with both versions, and a settled one stays settled', () => {
  const [history, a, b] = start()
  replace(history, a, 'Terms', 'Rules')
  replace(history, b, 'Terms', 'Conditions', 'ada')
  keep(a, onlyConflict(history), 'bot')
  history.heal()
  replace(history, a, '7', '30')
  replace(history, b, 'days', 'weeks', 'ada')
  const conflict = onlyConflict(history)
  keep(a, conflict, 'bot')
  keep(b, conflict, 'ada')
  expect(versionsOf(onlyConflict(history))).toEqual([{ ada: 'Pay within 7 weeks.', bot: 'Pay within 30 days.' }])
  keep(a, conflict, 'ada')
  expectEverywhere(history, 'Rules\nPay within 7 weeks.\nSigned')
})

test("[M61] a third writer's vanished text stays in the conflict after a pick that does not concern it", () => {
  const [history, a, b, ada] = startRich('One.', 'Two.', 'Three.')
  textOfParagraph(ada, 0).insert(4, ' Ada.')
  textOfParagraph(new YjsClient(history, b, 'bob'), 2).insert(6, ' Bob.')
  const bot = new YjsClient(history, a, 'bot', true)
  for (const index of [2, 0]) bot.fragment.delete(index, 1)
  keep(a, onlyConflict(history), 'ada')
  expect(versionsOf(onlyConflict(history))).toEqual([{ bob: 'Three. Bob.', bot: '' }])
  keep(a, onlyConflict(history), 'bob')
  expectParagraphs(history, 'One. Ada.\nTwo.\nThree. Bob.')
})

/** Makes agents' edits until the journal has dropped all earlier ones that it may drop. */
function overflowJournal(history: History, site: Site): void {
  const size = 200_000
  for (let round = 0; round < limits.journalBytes / size + 2; round++) {
    run(history, site, 'other', 'insert', { at: 0, text: 'x'.repeat(size) })
    run(history, site, 'other', 'delete', { at: 0, count: size })
    site.commit()
  }
  compact(history, site)
}

test.each([
  ['after', { ada: 'Two. Mine.', bot: '' }],
  ['before', { ada: ' Mine.' }],
])('[M60] vanished text is shown if the journal overflows %s it arrives', (when, versions) => {
  const [history, a, , ada] = startRich('One.', 'Two.')
  ada.disconnect()
  replace(history, a, '\nTwo.', '')
  textOfParagraph(ada, 1).insert(4, ' Mine.')
  if (when === 'before') overflowJournal(history, a)
  ada.connect(a)
  if (when === 'after') overflowJournal(history, a)
  expect(versionsOf(onlyConflict(history))).toEqual([versions])
})

test('[M61] a version is not picked if its image would return empty', () => {
  const [history, a, , ada] = startRich('One.', 'Two.')
  const image = new Y.XmlElement('image')
  image.setAttribute('src', 'x'.repeat(600_000))
  ada.disconnect()
  replace(history, a, '\nTwo.', '')
  textOfParagraph(ada, 1).insert(4, ' Mine.')
  ;(ada.fragment.get(1) as Y.XmlElement).push([image])
  ada.connect(a)
  expect(JSON.stringify(versionsOf(onlyConflict(history)))).toContain('Two. Mine.')
  expect(() => keep(a, onlyConflict(history), 'ada')).toThrow('no longer stored')
})

test('vanished text is still shown after two clients have resent the removal of its paragraph', () => {
  const [history, a, b] = start('')
  const eva = new YjsClient(history, a, 'eva')
  const quote = new Y.XmlElement('blockquote')
  quote.insert(0, [paragraph({ insert: 'kept' }), paragraph({ insert: 'doomed' })])
  eva.fragment.insert(0, [quote])
  history.heal()
  const bob = new YjsClient(history, b, 'bob')
  bob.disconnect()
  ;(bob.fragment.get(0) as Y.XmlElement).delete(1, 1)
  ;((quote.get(1) as Y.XmlElement).get(0) as Y.XmlText).insert(0, 'precious ')
  history.heal()
  bob.connect(b)
  const ada = new YjsClient(history, b, 'ada')
  // Both move to a node that lacks the removal. Their updates name the vanished text as deleted.
  for (const client of [ada, bob]) {
    client.disconnect()
    client.text.insert(0, 'offline')
    client.connect(a)
  }
  history.heal()
  // Without the enclosing block, no version of a passage has the text.
  eva.pull()
  eva.fragment.delete(0, 1)
  expect(JSON.stringify(versionsOf(onlyConflict(history)))).toContain('precious')
})
