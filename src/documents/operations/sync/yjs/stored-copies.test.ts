/** A page is reopened, and loads its stored copy at some point of the sync, as y-indexeddb does. */
import { expect, onTestFinished, test } from 'vitest'
import * as Y from 'yjs'
import { getHealthReport } from '../../../../../packages/health/health-report.ts'
import { paragraph } from '../../../../../test/support/conflicts/editors.test-kit.ts'
import { openNodeWithPlugins } from '../../../../../test/support/node-with-plugins.ts'
import { connectBare, connectEditor, message, until } from '../../../../../test/support/service/yjs-clients.test-kit.ts'
import { trustedCaller } from '../../../../service/auth/authorize.ts'
import { createHttp } from '../../../../service/http/create-http-api.ts'

/** y-websocket does not pass on what another tab has given it. */
type Arrival = 'before step 2' | 'after step 2' | 'from another tab'

const markdown = { format: 'markdown', schema: ['tiptap'] } as const
const bodyOf = (doc: Y.Doc): Y.XmlFragment => doc.getXmlFragment('default')
const lineOf = (doc: Y.Doc, index: number): Y.XmlText => (bodyOf(doc).get(index) as Y.XmlElement).get(0) as Y.XmlText

/** Serves a document that has a history, and returns Ada's copy of it. */
async function serveOffer() {
  const node = await openNodeWithPlugins({ memory: true })
  onTestFinished(() => node.close())
  const logged: string[] = []
  const unsaved = (_endpoint: string, { reason }: { reason: string }): void => void logged.push(reason)
  const server = await createHttp({ node, port: 0, auth: 'none', socketObserver: { unsaved } })
  onTestFinished(() => server.close())
  const text = node.space('docs').as({ agent: 'bot' }).text('notes')
  text.replace('', '# Offer\n\nPay within 7 days.\n\nNo fees.', markdown)
  text.replace('7 days', '30 days', markdown)
  const copy = new Y.Doc()
  Y.applyUpdate(copy, text.asUpdate())

  /** Sends what a page sends that gets its copy after step 1, and waits until the node has acknowledged it. */
  async function reopen(arrival: Arrival): Promise<void> {
    using client = await connectBare(server.url, '/v1/yjs/docs/notes')
    const [whole, difference] = [Y.encodeStateAsUpdate(copy), Y.encodeStateAsUpdate(copy, text.stateVector())]
    const messages = {
      'before step 2': [message(0, 2, whole), message(0, 1, difference)],
      'after step 2': [message(0, 1, Y.encodeStateAsUpdate(new Y.Doc())), message(0, 2, whole)],
      'from another tab': [message(0, 1, difference)],
    }[arrival]
    for (const each of [message(0, 0, Y.encodeStateVector(new Y.Doc())), ...messages]) client.socket.send(each)
    const echo = message(0, 2, arrival === 'after step 2' ? whole : difference)
    await until(() => expect(client.received).toContainEqual(Buffer.from(echo)))
  }
  async function versions(): Promise<string[]> {
    const open = await Array.fromAsync(node.conflicts.list(), ({ id }) => node.conflicts.get(id))
    const sides = open.flatMap((conflict) => conflict?.passages ?? []).flatMap((passage) => passage.sides)
    return sides.map((side) => side.text).sort()
  }
  async function problems(): Promise<string[]> {
    const report = await getHealthReport(server.service, trustedCaller('test'))
    return report.problems.filter(({ kind }) => kind === 'unsaved_edits').map(({ detail }) => detail)
  }
  return { server, text, copy, logged, reopen, versions, problems }
}

test.for(['before step 2', 'after step 2', 'from another tab'] as const)(
  '[M60] a copy that has missed nothing, and arrives %s, opens no conflict',
  async (arrival) => {
    const { text, copy, reopen, versions } = await serveOffer()
    lineOf(copy, 1).insert(19, ' Or earlier.')
    await reopen(arrival)
    expect(text.read()).toContain('Pay within 30 days. Or earlier.')
    expect(await versions()).toEqual([])
  },
)

test('[M60] a page without edits opens no conflict with the change of a block', async () => {
  const { text, reopen, versions } = await serveOffer()
  text.replace('Pay within', '- Pay within', markdown)
  await reopen('before step 2')
  expect(await versions()).toEqual([])
})

test.for(['before step 2', 'after step 2'] as const)(
  '[M60] a real collision of a copy that arrives %s is a conflict over its own passage',
  async (arrival) => {
    const { text, copy, reopen, versions } = await serveOffer()
    lineOf(copy, 1).insert(19, ' Or earlier.')
    text.replace('30 days', '60 days', markdown)
    await reopen(arrival)
    expect(await versions()).toEqual(['Pay within 30 days. Or earlier.', 'Pay within 60 days.'])
  },
)

test.for(['yjs', 'hocuspocus'] as const)(
  '%s: text that a copy discards by loading after the sync is reported',
  async (protocol) => {
    const { server, text, copy, logged, problems } = await serveOffer()
    lineOf(copy, 1).insert(19, ' Or earlier.')
    text.replace('Pay within 30 days.\n\n', '', markdown)
    using ada = connectEditor(protocol, server.url)
    await until(() => expect(ada.isSynced && ada.isSaved).toBe(true))

    // Deleting one's own new block leaves ids without content too.
    ada.doc.transact(() => {
      bodyOf(ada.doc).insert(0, [paragraph({ insert: 'Draft' })])
      bodyOf(ada.doc).delete(0, 1)
    })
    await until(() => expect(ada.isSaved).toBe(true))
    expect(logged).toEqual([])

    Y.applyUpdate(ada.doc, Y.encodeStateAsUpdate(copy))
    await until(() => expect(logged).toEqual([expect.stringContaining('discarded 12 characters')]))
    expect(await problems()).toEqual([expect.stringContaining('discarded 12 characters')])
  },
)
