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
import type { SkeinNode } from '../../../../node/node.ts'

const bodyOf = (doc: Y.Doc): Y.XmlFragment => doc.getXmlFragment('default')

/** Returns the update of an edit to a copy of `base`. */
function updateOf(base: Y.Doc, edit: (body: Y.XmlFragment) => void): Uint8Array {
  const copy = new Y.Doc()
  Y.applyUpdate(copy, Y.encodeStateAsUpdate(base))
  edit(bodyOf(copy))
  return Y.encodeStateAsUpdate(copy, Y.encodeStateVector(base))
}

async function versionsInConflicts({ conflicts }: SkeinNode): Promise<string> {
  const open = await Array.fromAsync(conflicts.list(), async ({ id }) => conflicts.get(id))
  const sides = open.flatMap((conflict) => conflict?.passages ?? []).flatMap((passage) => passage.sides)
  return sides.map(({ text }) => text).join('\n')
}

test.for([
  ['an editor removes', 'an agent inserts'],
  ['an agent inserts', 'an editor removes'],
  ['an editor inserts', 'an agent removes'],
  ['an agent removes', 'an editor inserts'],
  ['an editor inserts', 'an editor removes'],
  ['an editor removes', 'an editor inserts'],
])('a conflict shows the word if %s, %s, and a bystander moves to another node', async (steps) => {
  await using stack = new AsyncDisposableStack()
  const { fleet, urls } = stack.use(await serveTwo())
  const [first] = fleet.nodes
  const text = first.space('docs').as({ agent: 'bot' }).text('notes')
  const base = new Y.Doc()
  bodyOf(base).insert(0, [paragraph({ insert: 'kept' }), paragraph({ insert: 'doomed' })])
  await text.update(Y.encodeStateAsUpdate(base))
  await fleet.converged()
  const bystander = stack.use(connectEditor('yjs', urls[0]))
  await until(() => expect(bystander.isSaved && bystander.isSynced).toBe(true))
  stack.use(vi.spyOn(limits, 'burstMs', 'get').mockReturnValue(3_600_000 as never))

  for (const step of steps) {
    const update = updateOf(base, (body) =>
      step.endsWith('removes')
        ? body.delete(1, 1)
        : ((body.get(1) as Y.XmlElement).get(0) as Y.XmlText).insert(0, 'precious '),
    )
    const before = Y.snapshot(bystander.doc)
    if (step.startsWith('an agent')) await text.update(update)
    else stack.use(await connectBare(urls[0], '/v1/yjs/docs/notes')).socket.send(message(0, 2, update))
    await until(() => expect(Y.equalSnapshots(Y.snapshot(bystander.doc), before)).toBe(false))
  }
  bystander.unplug()
  await fleet.converged()
  const moved = stack.use(connectEditor('hocuspocus', urls[1], { resume: bystander }))
  await until(() => expect(moved.isSaved).toBe(true))
  await fleet.converged()
  first.rooms.closing()
  await fleet.converged()

  expect(await versionsInConflicts(first)).toContain('precious')
})

test('a conflict shows a word in a paragraph that its creator removes within the same burst', async () => {
  await using stack = new AsyncDisposableStack()
  const { fleet, urls } = stack.use(await serveTwo())
  await fleet.nodes[0].space('docs').text('notes').insert(0, '>')
  await fleet.converged()
  const ada = stack.use(connectEditor('hocuspocus', urls[0]))
  const bob = stack.use(connectEditor('hocuspocus', urls[1]))
  await until(() => expect([ada.isSaved, bob.isSaved]).toEqual([true, true]))
  stack.use(vi.spyOn(limits, 'burstMs', 'get').mockReturnValue(3_600_000 as never))

  bodyOf(ada.doc).insert(0, [paragraph({ insert: 'doomed' })])
  await until(() => expect(bodyOf(bob.doc).length).toBe(1))
  await fleet.partition([0], [1])
  ;((bodyOf(bob.doc).get(0) as Y.XmlElement).get(0) as Y.XmlText).insert(0, 'precious ')
  bodyOf(ada.doc).delete(0, 1)
  await until(() => {
    fleet.nodes[1].rooms.closing()
    expect([ada.isSaved, bob.isSaved]).toEqual([true, true])
  })
  await fleet.heal()
  await fleet.converged()
  expect(await versionsInConflicts(fleet.nodes[0])).toContain('precious')
})
