/** Sends a real node the valid and invalid requests that Schemathesis generates from the OpenAPI document. */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { newestOf, outputOf, pythonWith, isNewest } from './installed.ts'
import type { Part, Result } from './suite.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

/** Routes that stay open, or respond with 503 as documented. */
const leftOut = 'watch|backup|readyz|embed|bench'
/** Examples per operation and phase. More examples find nothing new. */
const examples = 3
/** The operations that may reject a request which the document allows, by the rule that their schema does not express. */
const mayReject: Readonly<Record<string, readonly string[]>> = {
  'arguments that exclude or require each other': [
    'GET /v1/audit',
    'GET /v1/spaces/{space}/entries/{key}',
    'DELETE /v1/spaces/{space}/entries/{key}',
    'POST /v1/spaces/{space}/purge',
    'POST /v1/spaces/{space}/purge/status',
    'POST /v1/spaces/{space}/undo',
    'POST /v1/conflicts/resolve',
    'POST /v1/revocations',
    'POST /v1/tasks/{space}/finish',
  ],
  'the operations of a type': [
    'POST /v1/spaces/{space}/entries/{key}/ops',
    'POST /v1/spaces/{space}/entries/{key}/preview',
    'POST /v1/spaces/{space}/transact',
  ],
  'the contents of rules, schemas and manifests': [
    'PUT /v1/spaces/{space}',
    'PUT /v1/spaces/{space}/schemas',
    'POST /v1/agents/{space}',
    'PUT /v1/agents/{space}/{id}',
  ],
  'a time is 0, or too large to be seconds': ['GET /v1/conflicts/stats'],
  'the syntax of a schedule': ['POST /v1/tasks/{space}/begin'],
  'the options of an escalation': ['POST /v1/tasks/{space}/decide'],
  'a node cannot forget itself': ['DELETE /v1/peers/{node}'],
  'a code needs a token': ['POST /v1/codes'],
}
/** No operation may accept a request that the document forbids. */
const allowedDeviations = new Set(Object.values(mayReject).flatMap((labels) => labels.map((label) => `ST202 ${label}`)))
/** Errors that depend on the node's state: a cursor that it never issued, a key that was already used, its clock. */
const stateErrors = ['invalid_token', 'idempotency_conflict', 'version_mismatch', 'deadline_exceeded']
/** The document describes a filter in words, as an object. Its operators and their operands are checked by the query. */
const filterError = '"argument":"where'

export const parts: readonly Part[] = [{ of: 'schemathesis', part: 'requests', run: requests }]

/** A section of the report: the responses for one operation, and the checks of each. */
interface Recorded {
  readonly label: string
  readonly checks?: Readonly<Record<string, readonly Checked[]>>
  readonly interactions: Readonly<Record<string, { readonly response: { readonly content: Encoded } }>>
}
interface Checked {
  readonly failure_info?: { readonly failure: { readonly code: string } }
}
interface Encoded {
  readonly $base64: string
}

/**
 * The operations that deviate from the document, each with its Schemathesis code: ST201 if it accepted too much, ST202
 * if it rejected too much.
 */
function findDeviations(report: string): ReadonlySet<string> {
  const found = new Set<string>()
  for (const line of report.trimEnd().split('\n')) {
    const event = JSON.parse(line) as { readonly ScenarioFinished?: { readonly recorder: Recorded } }
    const { label, checks = {}, interactions } = event.ScenarioFinished?.recorder ?? ({} as Recorded)
    for (const [id, results] of Object.entries(checks)) {
      const code = results.map((one) => one.failure_info?.failure.code).find((one) => /^ST20[12]$/.test(one ?? ''))
      if (code === undefined) continue
      const answer = atob(interactions[id]?.response.content.$base64 ?? '')
      if (answer.includes(filterError)) continue
      if (!stateErrors.some((one) => answer.includes(`"code":"${one}"`))) found.add(`${code} ${label}`)
    }
  }
  return found
}

async function requests(): Promise<Result> {
  const version = isNewest ? await newestOf('schemathesis') : '4.32.5'
  const python = await pythonWith([`schemathesis==${version}`], false)
  // A diskless node would reject the valid requests that ask for a durability.
  const dir = await mkdtemp(join(tmpdir(), 'skein-requests-'))
  const node = await openNodeWithPlugins({ dir: join(dir, 'data') })
  const http = await createHttp({ node, auth: 'none', port: 0 })
  const settings = `--phases examples,coverage,fuzzing --max-examples ${examples} --seed 1 --workers 1 --continue-on-failure`
  const report = join(dir, 'report.ndjson')
  const words = [
    'run',
    `${http.url}/openapi.json`,
    ...settings.split(' '),
    '--exclude-path-regex',
    leftOut,
    '--no-color',
    '--report-ndjson-path',
    report,
  ]
  const output = await outputOf(join(python, '..', 'schemathesis'), words, { cwd: tmpdir(), env: { COLUMNS: '200' } })
  await http.close()
  await node.close()
  const deviations = findDeviations(await readFile(report, 'utf8'))
  const unlisted = [...deviations].filter((deviation) => !allowedDeviations.has(deviation))
  await rm(dir, { recursive: true })
  const count = (pattern: RegExp): number => Number(pattern.exec(output)?.[1] ?? 0)
  const known = count(/Schema-valid request rejected: (\d+)/) + count(/Schema-violating request accepted: (\d+)/)
  const figures = {
    requests: count(/(\d+) generated/),
    'server errors': count(/Server error: (\d+)/),
    'unlike the document': deviations.size,
    failed: count(/found (\d+) unique failures/) - known + unlisted.length,
  }
  if (figures.failed > 0 || figures.requests === 0) process.stderr.write(`${output}\n${unlisted.join('\n')}\n`)
  return { version, figures, min: { requests: 3_000 } }
}
