/** Writes the tables of docs/reference/http.md and stream.md from the rows of the operations and routes. */
import { methodOf, routePath, argumentLocations } from '../../src/service/http/request.ts'
import type { Route } from '../../src/service/http/route.ts'
import { routes } from '../../src/service/http/routes/all-routes.ts'
import { operations } from '../../src/service/operations/all-operations.ts'
import type { Schema } from '../../src/base/schema.ts'

/** What every write takes. The pages explain it once. */
const usual: readonly string[] = [
  'agent',
  'reason',
  'durability',
  'once',
  'wait',
  'timeoutMs',
  'ttlMs',
  'idempotencyKey',
]

/** `space, name?, ...`: the last one stands for what every write takes. */
function namesIn(schema: Schema): readonly string[] {
  const { properties = {}, required = [] } = schema as {
    readonly properties?: object
    readonly required?: readonly string[]
  }
  const names = Object.keys(properties)
  const isWrite = names.includes('reason')
  const own = names.filter((name) => !isWrite || !usual.includes(name))
  return [...own.map((name) => (required.includes(name) ? name : `${name}?`)), ...(isWrite ? ['...'] : [])]
}

/** The fields of an answer. Without any, its description says what it is. */
function answerText({ answer }: Route): string {
  const names = namesIn(answer)
  return names.length === 0 ? '' : `\`{${names.join(', ')}}\``
}

function cellsOf(cells: readonly string[]): string {
  return `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`
}

export function routeRows(): string {
  const rows = routes.map((route) => {
    const places = argumentLocations(route)
    const query = places.flatMap((place) => (place.in === 'query' ? [`${place.name}=`] : []))
    const body = places.flatMap((place) => {
      return place.in === 'body' ? [place.isRequired ? place.name : `${place.name}?`] : []
    })
    const path = `${methodOf(route)} ${routePath(route)}${query.length > 0 ? `?${query.join('&')}` : ''}`
    const sent =
      typeof route.body === 'string' ? `\`${route.body}\`` : body.length > 0 ? `\`{${body.join(', ')}}\`` : ''
    return cellsOf([`\`${path}\``, sent, answerText(route), route.says])
  })
  return `| Route | Body | Answer | Does |\n| --- | --- | --- | --- |\n${rows.join('')}`
}

export function streamRows(): string {
  const rows = operations.flatMap((operation) => {
    if (operation.name === undefined) return []
    const request = [`id, do: "${operation.name}"`, ...namesIn(operation.parameters)].join(', ')
    return [cellsOf([`\`{${request}}\``, answerText(operation as unknown as Route), operation.says])]
  })
  return `| Request | Answer | Does |\n| --- | --- | --- |\n${rows.join('')}`
}
