/** Watching over HTTP, with server-sent events. See `server-sent-events.ts`. */
import { jsonOf } from '../../../base/encoding/json.ts'
import type { Watch } from '../../../node/watch/watch.ts'
import type { ServerSentEvent } from '../server-sent-events.ts'
import { httpRoute, type Route } from '../route.ts'
import { watchParameters } from '../../common-parameters.ts'
import { object, string } from '../../../base/schema.ts'

const media = 'text/event-stream'

export const watchRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /v1/watch',
    summary: 'Streams changes as server-sent events, starting now or after a token. A `gap` reports missing events.',
    permission: 'read',
    parameters: object({
      space: string,
      ...watchParameters,
      'since?': {
        ...string,
        description: 'Resume after this token. If that is impossible, a `gap` event gives the reason.',
      },
      'lastEventId?': { ...string, description: 'The token of the last event. Browsers send it when they reconnect.' },
    }),
    response: { ...string, description: 'Events: `change`, `gap` and, before the server closes, `end`.' },
    media,
    codes: ['invalid_key', 'not_found', 'invalid_token'],
    respond(call, { lastEventId: since, ...args }) {
      const query = { ...args, ...(since !== undefined && { since }) }
      return call.events.send(call, (signal) => changes(call.service.watch(query, signal)))
    },
  }),
  httpRoute({
    http: 'GET /v1/watch/presence',
    summary: 'Streams the presence list of a space, then arrivals and departures, as server-sent events.',
    permission: 'read',
    parameters: object({ space: string }),
    response: { ...string, description: 'Events: `snapshot`, `update`, `leave` and, before the server closes, `end`.' },
    media,
    codes: ['invalid_key', 'not_found'],
    respond: (call, { space }) =>
      call.events.send(call, (signal) => named(call.service.watchPresence(space, signal), ({ kind }) => kind)),
  }),
  httpRoute({
    http: 'GET /v1/conflicts/watch',
    summary:
      'Streams changes to conflicts as server-sent events. The events name no entries, so this requires permission to read the whole space.',
    permission: 'read',
    parameters: object({ 'space?': string }),
    response: { ...string, description: 'Events: `conflict`, `gap` and, before the server closes, `end`.' },
    media,
    codes: ['not_found'],
    respond: (call, { space }) =>
      call.events.send(call, (signal) =>
        named(call.service.conflicts.watch(space, signal), ({ change }) => (change === 'gap' ? 'gap' : 'conflict')),
      ),
  }),
]

async function* changes(events: Watch): AsyncGenerator<ServerSentEvent, void, void> {
  // Send the watch token before any change, so that a client that loses its connection before the first event can
  // resume from the start of this watch.
  yield { id: events.token }
  for await (const event of events) yield { name: event.kind, id: event.token, data: jsonOf(event) }
}

async function* named<Event>(
  events: AsyncIterable<Event>,
  nameOf: (event: Event) => string,
): AsyncGenerator<ServerSentEvent, void, void> {
  for await (const event of events) yield { name: nameOf(event), data: event }
}
