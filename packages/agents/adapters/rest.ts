/**
 * Resource adapter for any JSON REST service that lists, creates and updates resources, such as the contacts of a CRM.
 * See docs/agents/adapters.md.
 */
import { asFields, valueText, type Fields } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { ListOptions, ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'
import { callJson, type HttpRequest } from './provider-http.ts'

export interface RestOptions {
  /** The collection URL: `GET` lists the resources and `POST` creates one. Each resource has a URL below it. */
  readonly url: string
  /** The field that holds the desired-state id. Resources without it are not managed. */
  readonly tag: string
  /** Headers for every request, such as `authorization`. */
  readonly headers?: Readonly<Record<string, string>>
  /** The response field that holds the list. By default the response itself is the list. */
  readonly list?: string
  /** The response field that holds the URL of the next page. */
  readonly next?: string
  /** The field in which the other fields are nested, such as `properties`. By default they are next to the id. */
  readonly fields?: string
  /**
   * An identifying field such as `mail`. If an untagged resource has the desired value in this field, no new resource
   * is created. Instead, an operator is asked whether the untagged resource is the desired one.
   */
  readonly match?: string
}

const optionNames = ['url', 'tag', 'headers', 'list', 'next', 'fields', 'match'] as const

export function rest(
  options: RestOptions,
): Required<Pick<ResourceAdapter, 'list' | 'create' | 'update' | 'remove'>> & Pick<ResourceAdapter, 'match'> {
  const { url, tag, headers = {}, list, next, fields: container, match } = checkOptions(options, optionNames)
  const call = (request: Partial<HttpRequest> & Pick<HttpRequest, 'signal'>): Promise<unknown> =>
    callJson(new URL(url).host, { url, headers, ...request })
  const wrapped = (fields: Fields): Fields => (container === undefined ? fields : { [container]: fields })
  const parseResource = (value: unknown): ObservedResource => {
    const { id, ...others } = asFields(value)
    const { [tag]: desiredId, ...fields } = container === undefined ? others : asFields(others[container])
    return { id: valueText(id), ...(typeof desiredId === 'string' && desiredId !== '' && { desiredId }), fields }
  }

  async function* listAll({ signal, only }: ListOptions): AsyncGenerator<ObservedResource> {
    for (let page: string | undefined = url; page !== undefined;) {
      const response = await call({ url: page, signal })
      const items = list === undefined ? response : asFields(response)[list]
      if (!Array.isArray(items)) throw new Error(`${new URL(url).host}: the response contains no list`)
      for (const resource of items.map(parseResource))
        if (
          resource.desiredId === undefined
            ? match !== undefined
            : only === undefined || only.desiredId === resource.desiredId
        )
          yield resource
      const nextUrl = next === undefined ? undefined : asFields(response)[next]
      page = typeof nextUrl === 'string' && nextUrl !== '' ? new URL(nextUrl, url).href : undefined
    }
  }

  return {
    list: listAll,
    ...(match !== undefined && { match }),

    /** Looks for an existing resource first, because few services deduplicate repeated calls. */
    async create(desiredId, fields, { signal, idempotencyKey }) {
      for await (const resource of listAll({ signal, only: { desiredId } }))
        if (resource.desiredId === desiredId) return resource
      const json = wrapped({ ...withoutNull(fields), [tag]: desiredId })
      return parseResource(
        await call({ method: 'POST', json, signal, headers: { ...headers, 'idempotency-key': idempotencyKey } }),
      )
    },
    update: ({ id }, fields, { signal }) =>
      call({
        url: `${url}/${encodeURIComponent(id)}`,
        method: 'PATCH',
        json: wrapped(fields),
        signal,
        isIdempotent: true,
      }),
    remove: ({ id }, { signal }) =>
      call({
        url: `${url}/${encodeURIComponent(id)}`,
        method: 'DELETE',
        signal,
        isIdempotent: true,
        mayBeAbsent: true,
      }),
  }
}

function withoutNull(fields: Fields): Fields {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null))
}
