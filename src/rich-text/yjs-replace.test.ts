import { getSchema } from '@tiptap/core'
import StarterKit from '@tiptap/starter-kit'
import { yXmlFragmentToProseMirrorRootNode } from '@tiptap/y-tiptap'
import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
import { Replica } from '../../test/support/crdt/types/documents.test-model.ts'
import { seeds } from '../../test/support/random-runs.ts'
import { prng } from '../base/prng.ts'
import { stateAsUpdate } from '../crdt/types/text/materialized-text.ts'
import { text } from '../crdt/types/text/text.ts'

type Child = Y.XmlElement | string

/** Builds an element as Tiptap stores it. In a string, asterisks enclose bold text. */
function element(name: string, ...children: readonly Child[]): Y.XmlElement {
  const created = new Y.XmlElement(name)
  created.insert(
    0,
    children.map((child) => {
      if (typeof child !== 'string') return child
      const runs = new Y.XmlText()
      runs.applyDelta(child.split('*').map((insert, at) => ({ insert, attributes: at % 2 === 1 ? { bold: {} } : {} })))
      return runs
    }),
  )
  return created
}

const p = (...children: readonly Child[]): Y.XmlElement => element('paragraph', ...children)
const item = (...children: readonly Child[]): Y.XmlElement => element('listItem', ...children)
const list = (...lines: readonly string[]): Y.XmlElement => element('bulletList', ...lines.map((line) => item(p(line))))

class Document extends Replica<string> {
  constructor(write: (doc: Y.Doc) => void) {
    super(text, 1, [], 0)
    const doc = new Y.Doc()
    write(doc)
    this.do('update', { update: Y.encodeStateAsUpdate(doc) })
  }

  get roots(): Readonly<Record<string, unknown>> | undefined {
    return text.read(this.cells).roots?.()
  }

  /** The document as an editor loads it. */
  load(): Y.Doc {
    const doc = new Y.Doc()
    Y.applyUpdate(doc, stateAsUpdate(this.cells))
    return doc
  }

  get xml(): string {
    const xml = this.load().getXmlFragment('default').toJSON()
    return xml.replaceAll('paragraph', 'p').replaceAll(/<\/?bold>/g, '*')
  }

  replace(find: string, added: string, extra: object = {}): this {
    this.do('replace', { find, text: added, ...extra })
    return this
  }
}

const tiptap = (...blocks: readonly Y.XmlElement[]): Document =>
  new Document((doc) => doc.getXmlFragment('default').push([...blocks]))

describe('replace in a Tiptap document', () => {
  test.each([
    ['7 days', '30 days', '<p>Pay within *30 days*.</p><p>Thanks.</p>'],
    ['Pay within 7 days.', 'Settle within a whole month.', '<p>Settle within *a whole month*.</p><p>Thanks.</p>'],
    ['.\nThanks', '. Thanks', '<p>Pay within *7 days*. Thanks.</p>'],
    ['Pay within', 'Pay\nwithin', '<p>Pay</p><p>within *7 days*.</p><p>Thanks.</p>'],
    ['days.\nThanks', 'weeks.\nCheers', '<p>Pay within *7 weeks*.</p><p>Cheers.</p>'],
    ['Pay within 7 days.\n', '', '<p>Thanks.</p>'],
    ['\nThanks.', '', '<p>Pay within *7 days*.</p>'],
    ['', '\nTerms\n\nNone.', '<p>Pay within *7 days*.</p><p>Thanks.</p><p>Terms</p><p></p><p>None.</p>'],
  ])('%j becomes %j', (find, added, expected) => {
    expect(tiptap(p('Pay within *7 days*.'), p('Thanks.')).replace(find, added).xml).toBe(expected)
  })

  test('a heading stays a heading when lines are added or removed around it', () => {
    const document = tiptap(p('Draft'), element('heading', 'Terms'))
    expect(document.replace('Draft\n', '').xml).toBe('<heading>Terms</heading>')
    expect(document.replace('Terms', 'Hello\nTerms\nNone').xml).toBe('<p>Hello</p><heading>Terms</heading><p>None</p>')
  })

  test('a newline adds an item to a list, and is a character in code', () => {
    const document = tiptap(list('one', 'three'), element('codeBlock', 'a()'))
    document.replace('one', 'one\ntwo').replace('\nthree', '').replace('a()', 'a()\nb()')
    expect(document.xml).toBe(
      '<bulletlist><listitem><p>one</p></listitem><listitem><p>two</p></listitem></bulletlist><codeblock>a()\nb()</codeblock>',
    )
  })

  test('inline objects survive, and a hard break reads as a newline', () => {
    const mention = element('mention')
    mention.setAttribute('id', 'ada')
    const document = tiptap(p('Ask ', mention, ' today', element('hardBreak'), 'please'))
    expect(document.roots).toEqual({ default: 'Ask  today\nplease' })
    document.replace('Ask  today', 'Call  now').replace('\nplease', ', please').replace('Call', 'Urgent\nCall')
    expect(document.replace('Call', 'Call\nor ask').xml).toBe(
      '<p>Urgent</p><p>Call</p><p>or ask <mention id="ada"></mention> now, please</p>',
    )
  })

  test('an empty document gets its text where the editor shows it', () => {
    expect(tiptap(p()).replace('', 'Hello').xml).toBe('<p>Hello</p>')
    expect(tiptap().replace('', 'a\nb', { fragment: 'default' }).xml).toBe('<p>a</p><p>b</p>')
    const emptied = new Document((doc) => {
      doc.getXmlFragment('default').push([p('gone')])
      doc.getXmlFragment('default').delete(0, 1)
    })
    expect(emptied.replace('', 'Hello').xml).toBe('<p>Hello</p>')
  })

  test.each([
    [
      'across the edge of "tableCell"',
      () => element('tableRow', element('tableCell', p('a')), element('tableCell', p('b'))),
      'a\nb',
      'ab',
    ],
    ['inside "blockContainer"', () => element('blockContainer', p('a b')), 'a b', 'a\nb'],
    ['without the items below it', () => element('bulletList', item(p('a')), item(p('b'), list('c'))), '\nb', ''],
    ['code cannot be joined', () => element('blockquote', element('codeBlock', 'a'), p('*b*')), 'a\nb', 'a b'],
    ['at most 2000 lines', () => p('a'), '', '\n'.repeat(2000)],
  ])('an edit is rejected and changes nothing: %s', (message, block, find, added) => {
    const document = tiptap(block())
    const before = document.xml
    expect(() => document.replace(find, added)).toThrow(message)
    expect(document.xml).toBe(before)
  })

  test('a new paragraph keeps the alignment, but not the id', () => {
    const block = p('a')
    block.setAttribute('textAlign', 'right')
    block.setAttribute('id', '7')
    expect(tiptap(block).replace('', '\nb').xml).toBe('<p id="7" textAlign="right">a</p><p textAlign="right">b</p>')
  })

  test('a short replacement cannot multiply a large mark', () => {
    const block = new Y.XmlElement('paragraph')
    const link = new Y.XmlText()
    link.insert(0, 'a', { link: { href: 'x'.repeat(100_000) } })
    block.insert(0, [link])
    expect(() => tiptap(block).replace('a', 'b\n'.repeat(1000))).toThrow('rewrite too much')
  })

  const schema = getSchema([StarterKit])

  test.each(seeds(10, 300))('random edits equal those of a string, and satisfy the schema (seed %i)', (seed) => {
    const random = prng(seed)
    const document = tiptap(
      element('heading', 'a1 a2'),
      p('b1 *b2 b3* b4', element('hardBreak'), '*b5* b6'),
      element('bulletList', item(p('c1 c2'), list('c3', '*c4* c5')), item(p('c6'), p('c7'))),
      p(),
      element('blockquote', p('d1 *d2*'), p('d3')),
      element('codeBlock', 'e1\ne2'),
      p('f1'),
    )
    for (let step = 0; step < 20; step++) {
      const before = document.roots?.['default'] as string
      const from = random.below(before.length)
      const find = before.slice(from, from + 2 + random.below(14))
      if (find === '' || before.indexOf(find) !== before.lastIndexOf(find)) continue
      const words = [' ', '\n', `x${step}`, find.slice(0, 4), find.slice(-4)]
      const added = Array.from({ length: random.below(6) }, () => random.pick(words)).join('')
      let expected = before.replace(find, added)
      try {
        document.replace(find, added)
      } catch (error) {
        expect(String(error)).toMatch(/code cannot be joined|without the items below/)
        expected = before
      }
      const shown = yXmlFragmentToProseMirrorRootNode(document.load().getXmlFragment('default'), schema)
      shown.check()
      expect(shown.textBetween(0, shown.content.size, '\n', '\n')).toBe(expected)
      expect(document.roots).toEqual({ default: expected })
    }
  })
})

test('replace edits the paragraphs of a Yjs 14 document, which hold their characters directly', () => {
  // Yjs 14 encoded this root `default`: <paragraph>inner text</paragraph><paragraph>other</paragraph>
  const update = Buffer.from(
    '0104010007010764656661756c740309706172616772617068040001000a696e6e6572207465787487010003097061726167726170680400010b056f7468657200',
    'hex',
  )
  const document = new Document((doc) => Y.applyUpdate(doc, update))
  const paragraphs = (): unknown => {
    const blocks = document.load().getXmlFragment('default').toArray() as Y.XmlElement[]
    return blocks.map((block) =>
      block
        .toArray()
        .map((child: unknown) => (typeof child === 'string' ? child : '?'))
        .join(''),
    )
  }
  document.replace('inner', 'outer')
  expect(paragraphs()).toEqual(['outer text', 'other'])
  document.replace('outer text\nother', 'outer\ntext, other')
  expect(paragraphs()).toEqual(['outer', 'text, other'])
})

test('replace keeps the formats and embeds of a Quill text', () => {
  const image = { insert: { image: 'a.png' } }
  const header = { insert: '\n', attributes: { header: 1 } }
  const document = new Document((doc) =>
    doc
      .getText('quill')
      .applyDelta([{ insert: 'Old', attributes: { bold: true } }, image, { insert: ' title' }, header]),
  )
  expect(document.replace('Old title\n', 'New name\n').load().getText('quill').toDelta()).toEqual([
    { insert: 'New', attributes: { bold: true } },
    image,
    { insert: ' name' },
    header,
  ])
})

test('maps and arrays read as JSON, and the texts inside them can be edited', () => {
  const document = new Document((doc) => {
    doc.getMap('shapes').set('a', { x: 1.5, tags: ['red'], missing: undefined })
    doc.getMap('shapes').set('title', new Y.Text('a draft'))
    doc.getMap('shapes').set('page', new Y.Doc({ guid: 'inner' }))
    doc.getArray('rows').push([1, 'two', Uint8Array.of(1), new Y.Map([['k', new Y.Array()]])])
    doc.getMap('text').set('k', true)
  })
  expect(document.replace('draft', 'plan').roots).toEqual({
    shapes: { a: { x: 1.5, tags: ['red'], missing: null }, title: 'a plan', page: { guid: 'inner' } },
    rows: [1, 'two', Uint8Array.of(1), { k: [] }],
    text: { k: true },
  })
  expect(() => document.replace('', 'more')).toThrow('holds a Yjs map')
})

describe('a quote of plain text', () => {
  test.for([
    ['a line', '  let sum = price'],
    ['a function', 'function total(items) {\n  for (const item of items) sum += item.price\n  return sum\n}'],
    ['a long file', `${'let a = 1\n'.repeat(500)}price\n${'let b = 2\n'.repeat(500)}`],
  ] as const)('changes only the word that differs in %s', ([, quote]) => {
    const editor = new Y.Doc()
    editor.getText('text').insert(0, quote)
    const document = new Document((doc) => Y.applyUpdate(doc, Y.encodeStateAsUpdate(editor)))
    document.do('replace', { find: quote, text: quote.replace('price', 'cost') })
    const edits: unknown[] = []
    editor.getText('text').observe(({ delta }) => edits.push(...delta))
    Y.applyUpdate(editor, stateAsUpdate(document.cells))
    expect(edits).toEqual([{ retain: quote.indexOf('price') }, { delete: 5 }, { insert: 'cost' }])
  })
})
