/** Markdown, checked against the real schema and Yjs binding of Tiptap. */
import { getSchema, Extension, Node, type JSONContent } from '@tiptap/core'
import Image from '@tiptap/extension-image'
import { TaskItem, TaskList } from '@tiptap/extension-list'
import { TableKit } from '@tiptap/extension-table'
import StarterKit from '@tiptap/starter-kit'
import { prosemirrorJSONToYDoc, yXmlFragmentToProseMirrorRootNode } from '@tiptap/y-tiptap'
import { expect, test } from 'vitest'
import * as Y from 'yjs'
import { Replica } from '../../test/support/crdt/types/documents.test-model.ts'
import { seeds } from '../../test/support/random-runs.ts'
import { SkeinError } from '../base/errors.ts'
import { prng } from '../base/prng.ts'
import { readInFormat } from './text-formats.ts'
import { stateAsUpdate } from '../crdt/types/text/materialized-text.ts'
import { text } from '../crdt/types/text/text.ts'

const tiptap = getSchema([
  StarterKit,
  TableKit,
  Image,
  TaskList,
  TaskItem.configure({ nested: true }),
  Node.create({ name: 'mention', group: 'inline', inline: true, addAttributes: () => ({ label: {} }) }),
  Node.create({ name: 'callout', group: 'block', content: 'block+' }),
  Extension.create({ addGlobalAttributes: () => [{ types: ['paragraph', 'heading'], attributes: { textAlign: {} } }] }),
])
const everything = ['tiptap', 'table', 'image', 'taskList']

const run = (words: string, ...marks: readonly string[]): JSONContent => ({
  type: 'text',
  text: words,
  marks: marks.map((type) => ({
    type,
    ...(type === 'link' && { attrs: { href: 'https://a.example/(x)', target: '_top' } }),
  })),
})
const node = (type: string, ...content: JSONContent[]): JSONContent => ({ type, content })
const p = (words: string): JSONContent => node('paragraph', run(words))

class Document extends Replica<string> {
  constructor(...content: JSONContent[]) {
    super(text, 1, [], 0)
    if (content.length > 0) this.merge(prosemirrorJSONToYDoc(tiptap, node('doc', ...content), 'default'))
  }

  get markdown(): string {
    return readInFormat(this.load(), 'markdown', undefined)
  }

  /** The document as Tiptap shows it. Throws if it is invalid, or if the binding deletes a part of it. */
  get shown() {
    const doc = this.load()
    const root = yXmlFragmentToProseMirrorRootNode(doc.getXmlFragment('default'), tiptap)
    root.check()
    expect(Y.equalSnapshots(Y.snapshot(doc), Y.snapshot(this.load()))).toBe(true)
    return root
  }

  load(): Y.Doc {
    const doc = new Y.Doc()
    Y.applyUpdate(doc, stateAsUpdate(this.cells))
    return doc
  }

  merge(doc: Y.Doc): void {
    this.do('update', { update: Y.encodeStateAsUpdate(doc) })
  }

  replace(find: string, markdown: string, schema: readonly string[] = []): this {
    this.do('replace', { find, text: markdown, format: 'markdown', schema })
    return this
  }
}

const sample = `## Terms

Pay **within *30* days**, ~~not~~ see [this](https://a.example) and \`code\`.<br>Thanks.

- one
  1. nested
- two

3. third

- [x] done
- [ ] open

> Quoted

\`\`\`js
let a = 1
\`\`\`

---

| Item | Price |
| --- | --: |
| a \\| b | **5** |

![A cat](https://a.example/cat.png)`

test('[M81] headings, lists, marks and tables become the elements of Tiptap, and read back unchanged', () => {
  const it = new Document().replace('', sample, everything)
  expect(it.markdown).toBe(sample)
  expect(it.shown.children.map(String)).toEqual([
    'heading("Terms")',
    'paragraph("Pay ", bold("within "), bold(italic("30")), bold(" days"), ", ", strike("not"), " see ", link("this"), " and ", code("code"), ".", hardBreak, "Thanks.")',
    'bulletList(listItem(paragraph("one"), orderedList(listItem(paragraph("nested")))), listItem(paragraph("two")))',
    'orderedList(listItem(paragraph("third")))',
    'taskList(taskItem(paragraph("done")), taskItem(paragraph("open")))',
    'blockquote(paragraph("Quoted"))',
    'codeBlock("let a = 1")',
    'horizontalRule',
    'table(tableRow(tableHeader(paragraph("Item")), tableHeader(paragraph("Price"))), tableRow(tableCell(paragraph("a | b")), tableCell(paragraph(bold("5")))))',
    'image',
  ])
  expect(it.replace(sample, '').shown.toString()).toBe('doc(paragraph)')
})

test.each(['blocknote', 'prosemirror'])('a document of %s reads back unchanged, also after an edit', (editor) => {
  const it = new Document().replace('', sample, [editor, 'table', 'taskList', 'strike'])
  expect(it.replace('- two', '- two\n- more').markdown).toBe(sample.replace('- two', '- two\n- more'))
  const xml = it
    .load()
    .getXmlFragment(editor === 'blocknote' ? 'document-store' : editor)
    .toJSON()
  expect(xml).toMatch(
    editor === 'blocknote' ? /<blockcontainer id="\w+"><bulletlistitem>more</ : /<list_item><paragraph>more</,
  )
})

test('[M81] rewriting the whole document changes only the words that differ, so concurrent typing stays', () => {
  const it = new Document(p('First.'), p('Pay within 7 days.'), p('Last.'))
  const offline = it.load()
  for (const block of offline.getXmlFragment('default').toArray())
    ((block as Y.XmlElement).get(0) as Y.XmlText).insert(2, '!')
  it.replace(it.markdown, 'First.\n\nA new line.\n\n**Pay** within 30 days.\n\nLast.').merge(offline)
  expect(it.markdown).toBe('Fi!rst.\n\nA new line.\n\n**Pa!y** within 30 days.\n\nLa!st.')
})

test('[M81] a quote fails if a person has typed into it, and keeps what was typed beside it', () => {
  const it = new Document(p('One.'), p('Two.'))
  const read = it.markdown
  it.do('replace', { find: 'One.', text: 'One. Mine.' })
  expect(() => it.replace(read, 'New.')).toThrow('does not occur')
  expect(it.replace('One.', '# New.').markdown).toBe('# New. Mine.\n\nTwo.')
})

test('[M81] what Markdown lacks is shown, and survives an edit around it', () => {
  const line = node(
    'paragraph',
    run('Ask ', 'underline'),
    { type: 'mention', attrs: { label: 'Ada' } },
    run(' today '),
    run('here', 'link'),
  )
  const pasted = { type: 'image', attrs: { src: `data:image/png;base64,${'A'.repeat(5000)}` } }
  const merged = node('table', node('tableRow', { ...node('tableCell', p('wide')), attrs: { colspan: 2 } }))
  const it = new Document(
    { ...line, attrs: { textAlign: 'center' } },
    node('callout', p('Careful')),
    node('paragraph'),
    pasted,
    merged,
  )
  const { markdown, shown } = it
  expect(markdown.replaceAll(/[\da-f]{8}/g, 'ID').split('\n\n')).toEqual([
    '<span data-keep="underline-ID">Ask </span>![mention: Ada](skein:ID) today [here](https://a.example/\\(x\\))',
    '![callout: Careful](skein:ID)',
    '<p></p>',
    '![image](skein:ID)',
    '![table: wide](skein:ID)',
  ])
  const callout = markdown.split('\n\n')[1] as string
  expect(() => it.replace('Careful', 'Careless')).toThrow('only as plain text')
  expect(() => it.replace(callout, `${callout}\n\n${callout}`)).toThrow('cannot be copied')
  expect(() => it.replace(callout, `See ${callout}`)).toThrow('same kind of block')
  it.replace(markdown, `Intro\n\n- ${markdown.replace('today', 'now')}`)
  expect(JSON.stringify(it.shown.child(1).child(0).child(0))).toBe(
    JSON.stringify(shown.child(0)).replace('today', 'now'),
  )
  expect(JSON.stringify(it.shown.children.slice(2))).toBe(JSON.stringify(shown.children.slice(1)))
})

test.each([
  ['a table that the editor may lack', '| a |\n| - |', 'add "table"'],
  ['a task list that the editor may lack', '- [ ] a', 'add "taskList"'],
  ['a cell that the parser would drop', '| a |\n| - |\n| b | c |', 'more cells'],
  ['nesting that the parser would drop', `${'> '.repeat(200)}a`, 'too deeply'],
  ['a huge table', `${'|a'.repeat(200)}\n${'|-'.repeat(200)}${'\n|b'.repeat(300)}`, 'too long'],
  ['a long link around many runs', `[${'*a* '.repeat(500)}](${'x'.repeat(10_000)})`, 'too long'],
  ['an invented mark', '<span data-keep="x">a</span>', 'no mark'],
])('[M81] %s is rejected', (_, markdown, message) => {
  const it = new Document(p('Mine.'))
  expect(() => it.replace('Mine.', markdown)).toThrow(message)
  expect(it.markdown).toBe('Mine.')
})

test('HTML and scripts are literal text', () => {
  const markdown = '<script>a</script> [b](javascript:c) [d](java&#9;script:e)'
  expect(new Document().replace('', markdown, everything).shown.child(0).children).toMatchObject([{ marks: [] }])
})

test('an unknown editor is an error, and a plain text is its own Markdown', () => {
  const documentOf = (write: (doc: Y.Doc) => void): Document => {
    const [it, doc] = [new Document(), new Y.Doc()]
    write(doc)
    it.merge(doc)
    return it
  }
  expect(() => new Document().replace('', '# A')).toThrow('does not show its editor')
  const custom = documentOf((doc) => doc.getXmlFragment('body').push([new Y.XmlElement('paragraph')]))
  expect(() => custom.replace('', '- a')).toThrow('schema is unknown')
  const lexical = documentOf((doc) => doc.get('root', Y.XmlText).insertEmbed(0, new Y.XmlText('a')))
  const quill = documentOf((doc) => doc.getText('quill').insert(0, 'a', { bold: true }))
  for (const it of [lexical, quill]) expect(() => it.replace('', 'b')).toThrow('use plain text')
  expect(documentOf((doc) => doc.getText('codemirror').insert(0, '# a')).replace('a', '*b*').markdown).toBe('# *b*')
  const fresh = new Document()
  fresh.do('replace', { find: '', text: '# a', format: 'markdown', fragment: 'text' })
  expect(text.read(fresh.cells).value).toBe('# a')
})

const awkward = [
  ...'*_`~[]()<>!#&|\\-+=". \t\n\u00a0'.split(''),
  'word',
  'é😀',
  '1.',
  '&amp;',
  '[x] ',
  '<br>',
  '    ',
  '---',
]

test(
  '[M81] any typed text survives being rewritten, and any Markdown leaves a valid document',
  { tags: 'nightly' },
  () => {
    for (const seed of seeds(100, 1500)) {
      const random = prng(seed)
      const some = <T>(make: () => T): T[] => Array.from({ length: 1 + random.below(3) }, make)
      const words = (): string => some(() => random.pick(awkward)).join('')
      const marks = (): readonly string[] =>
        random.below(6) === 0
          ? ['code']
          : ['bold', 'italic', 'strike', 'link', 'underline'].filter(() => random.below(5) === 0)
      const line = (type = 'paragraph'): JSONContent =>
        node(type, ...some(() => (random.below(9) === 0 ? node('hardBreak') : run(words(), ...marks()))))
      const block = (depth: number): JSONContent =>
        random.pick(
          [
            line,
            () => line('heading'),
            () => node('codeBlock', run(words())),
            () =>
              node('table', ...some(() => node('tableRow', node('tableCell', line()), node('tableHeader', line())))),
            () => node('taskList', node('taskItem', line())),
            () => node('blockquote', ...some(() => block(depth + 1))),
            () =>
              node(
                random.pick(['bulletList', 'orderedList']),
                ...some(() => node('listItem', line(), block(depth + 1))),
              ),
          ].slice(0, depth < 2 ? undefined : 5),
        )()
      const it = new Document(...some(() => block(0)))
      const { markdown, shown } = it
      const context = `seed ${seed}: ${JSON.stringify(markdown)}`
      expect(() => it.replace(markdown, `New\n\n${markdown}`), context).not.toThrow()
      expect(JSON.stringify(it.shown.children.slice(1)), context).toBe(JSON.stringify(shown.children))

      const characters = Array.from(markdown)
      const noise = random.pick([words(), '\n\n', '\n- # a', '**`a`**', '\n\n- ![a](b)\n\n', '\n>\n'])
      try {
        it.replace(
          it.markdown,
          characters.toSpliced(random.below(characters.length), random.below(9), noise).join(''),
          everything,
        )
      } catch (error) {
        if (!(error instanceof SkeinError && error.code === 'invalid_argument')) throw error
      }
      expect(() => it.shown, context).not.toThrow()
    }
  },
)
