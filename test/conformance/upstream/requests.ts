/** Requests that Schemathesis makes from the OpenAPI document, valid and invalid ones, to a real node. */
import { readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createHttp } from '../../../src/service/http/http.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { newestOf, outputOf, pythonWith, isNewest } from './installed.ts'
import type { Part, Result } from './suite.ts'

/** Those that stay open, or answer 503 as documented. */
const leftOut = 'watch|backup|readyz|embed'
/** For one operation, and each phase. A guess: more find nothing else. */
const examples = 3
/**
 * Operations that refuse requests which the document allows, or the other way round. No schema has the rules behind them: arguments in the URL that exclude
 * each other, the operations of a type, schedules, the answers to a question. There are 15. Each change of the document makes other requests.
 */
const mostUnlike = 20
/** Such requests are refused for the state of the node: a cursor that it never gave, a key that was used before. */
const ofState = ['invalid_token', 'idempotency_conflict', 'version_mismatch']

export const parts: readonly Part[] = [{ of: 'schemathesis', part: 'requests', run: requests }]

/** A part of the report: the answers to requests for one operation, and the checks of each. */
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

/** The operations that are unlike the document, each with the code of Schemathesis: ST201 if it accepted too much, ST202 if it refused too much. */
function unlikeIn(report: string): ReadonlySet<string> {
  const found = new Set<string>()
  for (const line of report.trimEnd().split('\n')) {
    const event = JSON.parse(line) as { readonly ScenarioFinished?: { readonly recorder: Recorded } }
    const { label, checks = {}, interactions } = event.ScenarioFinished?.recorder ?? ({} as Recorded)
    for (const [id, results] of Object.entries(checks)) {
      const code = results.map((one) => one.failure_info?.failure.code).find((one) => /^ST20[12]$/.test(one ?? ''))
      if (code === undefined) continue
      const answer = atob(interactions[id]?.response.content.$base64 ?? '')
      if (!ofState.some((one) => answer.includes(`"code":"${one}"`))) found.add(`${code} ${label}`)
    }
  }
  return found
}

async function requests(): Promise<Result> {
  const version = isNewest ? await newestOf('schemathesis') : '4.32.5'
  const python = await pythonWith([`schemathesis==${version}`], false)
  const node = await openNode({ memory: true })
  const http = await createHttp({ node, port: 0 })
  const settings = `--phases examples,coverage,fuzzing --max-examples ${examples} --seed 1 --workers 1 --continue-on-failure`
  const report = join(tmpdir(), `skein-requests-${process.pid}.ndjson`)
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
  const unlike = unlikeIn(await readFile(report, 'utf8'))
  await rm(report)
  const count = (pattern: RegExp): number => Number(pattern.exec(output)?.[1] ?? 0)
  const known = count(/Schema-valid request rejected: (\d+)/) + count(/Schema-violating request accepted: (\d+)/)
  const figures = {
    requests: count(/(\d+) generated/),
    'server errors': count(/Server error: (\d+)/),
    'unlike the document': unlike.size,
    failed: count(/found (\d+) unique failures/) - known + Math.max(0, unlike.size - mostUnlike),
  }
  if (figures.failed > 0 || figures.requests === 0) process.stderr.write(`${output}\n${[...unlike].join('\n')}\n`)
  return { version, figures, least: { requests: 3_000 } }
}
