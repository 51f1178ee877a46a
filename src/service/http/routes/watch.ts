/** Watching over HTTP, with server-sent events. See `events.ts`. */
import { jsonOf } from '../../../base/json.ts'
import type { Watch } from '../../../node/watch/watch.ts'
import type { ServerSentEvent } from '../events.ts'
import { httpRoute, type Route } from '../route.ts'
import { watchParameters } from '../../parameters.ts'
import { object, string } from '../../../base/schema.ts'

const media = 'text/event-stream'

export const watchRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /v1/watch',
    says: 'Sends changes as server-sent events, from now on or from a token on. A `gap` reports missing events.',
    right: 'read',
    parameters: object({
      space: string,
      ...watchParameters,
      'since?': { ...string, description: 'Continue after this token. If that is impossible, a gap says why.' },
      'lastEventId?': { ...string, description: 'The token of the last event. Browsers send it when they reconnect.' },
    }),
    answer: { ...string, description: 'Events: `change`, `gap` and, before the server closes, `end`.' },
    media,
    codes: ['invalid_key', 'not_found', 'invalid_token'],
    respond(call, { lastEventId: since, ...args }) {
      const query = { ...args, ...(since !== undefined && { since }) }
      return call.events.send(call, (signal) => changes(call.service.watch(query, signal)))
    },
  }),
  httpRoute({
    http: 'GET /v1/watch/presence',
    says: 'Sends who is present in a space, then who comes and goes, as server-sent events.',
    right: 'read',
    parameters: object({ space: string }),
    answer: { ...string, description: 'Events: `all`, `here`, `gone` and, before the server closes, `end`.' },
    media,
    codes: ['invalid_key', 'not_found'],
    respond: (call, { space }) =>
      call.events.send(call, (signal) => named(call.service.watchPresence(space, signal), ({ kind }) => kind)),
  }),
  httpRoute({
    http: 'GET /v1/conflicts/watch',
    says: 'Sends what happens to conflicts, as server-sent events. They name no entries, so the right to read all is needed.',
    right: 'read',
    parameters: object({ 'space?': string }),
    answer: { ...string, description: 'Events: `conflict`, `gap` and, before the server closes, `end`.' },
    media,
    codes: ['not_found'],
    respond: (call, { space }) =>
      call.events.send(call, (signal) =>
        named(call.service.conflicts.watch(space, signal), ({ change }) => (change === 'gap' ? 'gap' : 'conflict')),
      ),
  }),
]

async function* changes(events: Watch): AsyncGenerator<ServerSentEvent, void, void> {
  // Send a token first. A client that loses its connection before the first event can then resume from here.
  yield { id: events.token }
  for await (const event of events) yield { name: event.kind, id: event.token, data: jsonOf(event) }
}

async function* named<Event>(
  events: AsyncIterable<Event>,
  nameOf: (event: Event) => string,
): AsyncGenerator<ServerSentEvent, void, void> {
  for await (const event of events) yield { name: nameOf(event), data: event }
}
