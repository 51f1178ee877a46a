/** Watching over HTTP, with server-sent events. See `server-sent-events.ts`. */
import { tryParseJson } from '../../../base/encoding/value.ts'
import { SkeinError } from '../../../base/errors.ts'
import { problemOf } from '../../problem-details.ts'
import type { Watch } from '../../../node/watch/watch.ts'
import type { ServerSentEvent } from '../server-sent-events.ts'
import { httpRoute, type Route, type HttpCall } from '../route.ts'
import { liveQueryParameters, watchParameters, selectsRecords } from '../../common-parameters.ts'
import { invalid, object, string } from '../../../base/schema.ts'
import type { RecordEvent } from '../../service.ts'
import type { SubscriptionSpec } from '../../operation.ts'

const media = 'text/event-stream'

export const watchRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /v1/watch',
    summary:
      'Streams changes as server-sent events, starting now or after a token. A `gap` reports missing events. With `where` or `initial`, streams a live query.',
    permission: 'read',
    parameters: object({
      space: string,
      ...watchParameters,
      'where?': {
        ...string,
        description: 'Makes the watch a live query over the records that match this filter, given as JSON.',
        examples: ['{"status":"failed"}'],
      },
      ...liveQueryParameters,
      'since?': {
        ...string,
        description: 'Resume after this token. If that is impossible, the first event is `gap` or `reset`.',
      },
      'lastEventId?': { ...string, description: 'The token of the last event. Browsers send it when they reconnect.' },
    }),
    response: {
      ...string,
      description:
        'Events: `change`, `gap` and, before the server closes, `end`. A live query has `row`, `ready`, `enter`, `update`, `leave`, `reset`, `failed` and `end`.',
    },
    media,
    codes: ['invalid_argument', 'not_found', 'invalid_token', 'too_large'],
    respond(call, { lastEventId: since, ...args }) {
      const query = { ...args, ...(since !== undefined && { since }) }
      if (!selectsRecords(query)) {
        if (query.select !== undefined) throw invalid('select', 'requires where or initial')
        return call.events.send(call, (signal) => changes(call.service.watch(query, signal)))
      }
      const live = { ...query, where: tryParseJson(query.where ?? '{}') ?? query.where }
      return call.events.send(call, (signal) => liveEvents(call.service.watchRecords(call.caller, live, signal)))
    },
  }),
  httpRoute({
    http: 'GET /v1/watch/presence',
    summary: 'Streams the presence list of a space, then arrivals and departures, as server-sent events.',
    permission: 'read',
    parameters: object({ space: string }),
    response: { ...string, description: 'Events: `snapshot`, `update`, `leave` and, before the server closes, `end`.' },
    media,
    codes: ['invalid_argument', 'not_found'],
    respond: (call, { space }) =>
      call.events.send(call, (signal) => named(call.service.watchPresence(space, signal), ({ kind }) => kind)),
  }),
]

/** The route of a subscription, if it has one. */
export function subscriptionRoutes({
  name: _name,
  http,
  open,
  eventName = () => 'change',
  ...spec
}: SubscriptionSpec): Route[] {
  if (http === undefined) return []
  const respond = (call: HttpCall, args: never): unknown =>
    call.events.send(call, (signal) => named(open(call.service, call.caller, args, signal), eventName))
  return [httpRoute({ ...spec, http, media, respond })]
}

async function* changes(events: Watch): AsyncGenerator<ServerSentEvent, void, void> {
  // Send the watch token before any change, so that a client that loses its connection before the first event can
  // resume from the start of this watch.
  yield { id: events.token }
  for await (const event of events) yield { name: event.kind, id: event.token, data: event }
}

async function* liveEvents(query: AsyncIterable<RecordEvent>): AsyncGenerator<ServerSentEvent, void, void> {
  try {
    for await (const event of query) yield { name: event.kind, id: event.token, data: event }
  } catch (error) {
    // Report the error in the stream. A client that merely lost its connection would start the same query again.
    if (!(error instanceof SkeinError) || error.code === 'closed') throw error
    yield { name: 'failed', data: { kind: 'failed', problem: problemOf(error) } }
  }
}

async function* named<Event>(
  events: AsyncIterable<Event>,
  nameOf: (event: Event) => string,
): AsyncGenerator<ServerSentEvent, void, void> {
  for await (const event of events) yield { name: nameOf(event), data: event }
}
