/**
 * One writer inserts a word into a paragraph that another removes. A third editor sees both, so Yjs deletes the word in
 * its copy. If that editor then syncs with a node that lacks one of the two edits, the word must not vanish unseen.
 */
import { expect, test, vi } from 'vitest'
import * as Y from 'yjs'
import { paragraph } from '../../../../../test/support/conflicts/editors.test-kit.ts'
import { serveTwo } from '../../../../../test/support/service/two-servers.test-kit.ts'
import { connectBare, connectEditor, message, until } from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { limits } from '../../../../base/limits.ts'

const bodyOf = (doc: Y.Doc): Y.XmlFragment => doc.getXmlFragment('default')

/** Returns the update of an edit to a copy of `base`. */
function updateOf(base: Y.Doc, edit: (body: Y.XmlFragment) => void): Uint8Array {
  const copy = new Y.Doc()
  Y.applyUpdate(copy, Y.encodeStateAsUpdate(base))
  edit(bodyOf(copy))
  return Y.encodeStateAsUpdate(copy, Y.encodeStateVector(base))
}

test.for([
  ['an editor removes', 'an agent inserts'],
  ['an agent inserts', 'an editor removes'],
  ['an editor inserts', 'an agent removes'],
  ['an agent removes', 'an editor inserts'],
  ['an editor inserts', 'an editor removes'],
  ['an editor removes', 'an editor inserts'],
])('a conflict shows the word if %s, %s, and a witness moves to another node', async (steps) => {
  await using stack = new AsyncDisposableStack()
  const { fleet, urls } = stack.use(await serveTwo())
  const [first] = fleet.nodes
  const text = first.space('docs').as({ agent: 'bot' }).text('notes')
  const base = new Y.Doc()
  bodyOf(base).insert(0, [paragraph({ insert: 'kept' }), paragraph({ insert: 'doomed' })])
  await text.update(Y.encodeStateAsUpdate(base))
  await fleet.converged()
  const witness = stack.use(connectEditor('yjs', urls[0]))
  await until(() => expect(witness.isSaved && witness.isSynced).toBe(true))
  stack.use(vi.spyOn(limits, 'burstMs', 'get').mockReturnValue(3_600_000 as never))

  for (const step of steps) {
    const update = updateOf(base, (body) =>
      step.endsWith('removes')
        ? body.delete(1, 1)
        : ((body.get(1) as Y.XmlElement).get(0) as Y.XmlText).insert(0, 'precious '),
    )
    const before = Y.snapshot(witness.doc)
    if (step.startsWith('an agent')) await text.update(update)
    else stack.use(await connectBare(urls[0], '/v1/yjs/docs/notes')).socket.send(message(0, 2, update))
    await until(() => expect(Y.equalSnapshots(Y.snapshot(witness.doc), before)).toBe(false))
  }
  witness.unplug()
  await fleet.converged()
  const moved = stack.use(connectEditor('hocuspocus', urls[1], { resume: witness }))
  await until(() => expect(moved.isSaved).toBe(true))
  await fleet.converged()
  first.rooms.closing()
  await fleet.converged()

  const conflicts = await Array.fromAsync(first.conflicts.list(), async ({ id }) => first.conflicts.get(id))
  const versions = conflicts.flatMap((conflict) => conflict?.passages ?? []).flatMap(({ sides }) => sides)
  expect(versions.map((side) => side.text).join('\n')).toContain('precious')
})
