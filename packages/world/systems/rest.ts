/**
 * Resource adapter for any JSON REST service that lists, creates and updates resources, such as the contacts of a CRM.
 * See docs/reference/systems.md.
 */
import { checkOptions } from '../../../src/base/options.ts'
import { valueText } from '../../../src/base/readable.ts'
import type { Fields } from '../../../src/base/value.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { fieldsIn } from '../../../src/tasks/drift/known.ts'
import type { ListOptions, System } from '../system.ts'
import { callJson, type HttpRequest } from './http.ts'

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
   * An identifying field such as `mail`. If an untagged resource has the desired value there, no new one is created; an
   * operator is asked whether it is the same.
   */
  readonly match?: string
}

const optionNames = ['url', 'tag', 'headers', 'list', 'next', 'fields', 'match'] as const

export function rest(
  options: RestOptions,
): Required<Pick<System, 'list' | 'create' | 'update' | 'remove'>> & Pick<System, 'match'> {
  const { url, tag, headers = {}, list, next, fields: container, match } = checkOptions(options, optionNames)
  const call = (request: Partial<HttpRequest> & Pick<HttpRequest, 'signal'>): Promise<unknown> =>
    callJson(new URL(url).host, { url, headers, ...request })
  const wrapped = (fields: Fields): Fields => (container === undefined ? fields : { [container]: fields })
  const parseResource = (value: unknown): Found => {
    const { id, ...others } = fieldsIn(value)
    const { [tag]: of, ...fields } = container === undefined ? others : fieldsIn(others[container])
    return { id: valueText(id), ...(typeof of === 'string' && of !== '' && { of }), fields }
  }

  async function* listAll({ signal, only }: ListOptions): AsyncGenerator<Found> {
    for (let page: string | undefined = url; page !== undefined;) {
      const response = await call({ url: page, signal })
      const items = list === undefined ? response : fieldsIn(response)[list]
      if (!Array.isArray(items)) throw new Error(`${new URL(url).host}: the answer has no list`)
      for (const resource of items.map(parseResource))
        if (resource.of === undefined ? match !== undefined : only === undefined || only.of === resource.of)
          yield resource
      const nextUrl = next === undefined ? undefined : fieldsIn(response)[next]
      page = typeof nextUrl === 'string' && nextUrl !== '' ? new URL(nextUrl, url).href : undefined
    }
  }

  return {
    list: listAll,
    ...(match !== undefined && { match }),

    /** Looks for an existing resource first, because few services deduplicate repeated calls. */
    async create(of, fields, { signal, idempotencyKey }) {
      for await (const resource of listAll({ signal, only: { of } })) if (resource.of === of) return resource
      const json = wrapped({ ...withoutNull(fields), [tag]: of })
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
        isRepeatable: true,
      }),
    remove: ({ id }, { signal }) =>
      call({
        url: `${url}/${encodeURIComponent(id)}`,
        method: 'DELETE',
        signal,
        isRepeatable: true,
        mayBeAbsent: true,
      }),
  }
}

function withoutNull(fields: Fields): Fields {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null))
}
