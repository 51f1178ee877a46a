/** An Automerge document with one change per keystroke, as long as the editing trace of a paper. */
import * as A from '@automerge/automerge'
import { expect, test } from 'vitest'
import { concatBytes } from '../../base/encoding/bytes.ts'
import { openNode } from '../../open/open.ts'

test('a document accepts 260,000 single-character changes with the default limit', async () => {
  await using node = await openNode({ memory: true })
  const stored = node.space('work').doc<{ text: string }>('paper')
  const editor = A.getBackend(A.from({ text: '' }))
  const text = editor.get('_root', 'text') as string
  stored.change(editor.getLastLocalChange() as Uint8Array)
  const keystrokes = 260_000
  for (let typed = 0; typed < keystrokes;) {
    const heads = editor.getHeads()
    for (const end = typed + 2000; typed < end; typed++) {
      editor.splice(text, typed, 0, String.fromCharCode(97 + (typed % 26)))
      editor.commit(undefined, 0)
    }
    await stored.change(concatBytes(editor.getChanges(heads))).durable
  }
  expect(stored.get().value.text).toBe(editor.text(text))
  expect(stored.get().value.text).toHaveLength(keystrokes)
}, 900_000)
