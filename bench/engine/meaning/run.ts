/** Measures a detector on labelled memories or pairs: a local model, a chat model, or a webhook. */
import { readFile } from 'node:fs/promises'
import { parseArgs } from 'node:util'
import type { DetectorSide } from '../../../src/conflicts/meaning/candidate-pairs.ts'
import { defaultThreshold } from '../../../src/conflicts/rules/meaning.ts'
import { ChatModel } from '../../../src/conflicts/driver/chat-model.ts'
import { checkResponse } from '../../../src/conflicts/driver/detector-tasks.ts'
import type { DetectorBody } from '../../../src/conflicts/driver/endpoints.ts'
import { callEndpoint } from '../../../src/egress/call-endpoint.ts'
import { NotInstalled } from '../../../test/conformance/upstream/installed.ts'
import { skippedExitCode } from '../../../test/support/exit-codes.ts'
import { accuracyAt, pairExample, parsePairs, type Estimate, type LabelledPair, type Scores } from './accuracy.ts'
import { comparedMemories, type ComparedMemories } from './compared-memories.ts'

const thresholds = [...new Set([0.5, 0.7, 0.9, 0.95, 0.99, 0.995, 0.999, defaultThreshold])].sort((a, b) => a - b)
const defaultShare = 0.05
const timeoutMs = 300_000
/** The run ends if this many calls fail before any succeeds. */
const maxFirstFailures = 3

const help = `npm run bench -- meaning [--model NAME] [--verbose]
npm run bench -- meaning --url URL [--model NAME] [--pairs FILE] [--share ${defaultShare}] [--verbose]

Without --url, stores labelled memories on a node that runs the two local models of docs/guide/memory.md, or NAME as
its --conflict-model. Prints what it finds and what that costs, and exits with 1 if a figure misses its goal. It installs
what it needs in ~/.cache/skein, and exits with 77 if it cannot.

With --url, asks that detector about the pairs that a node without an embedding model compares, one call at a time.
Prints precision and recall for several thresholds.

--url      With --model, the base of an OpenAI-compatible API, such as http://127.0.0.1:8080/v1. The key is read from
           SKEIN_CONFLICT_MODEL_KEY. Without --model, a detector webhook.
--pairs    A file with one pair per line, to use instead of the memories.
           ${pairExample}
--share    The share of contradictions that you expect among the compared pairs.
--verbose  Prints the score of each pair, or without --url each alarm.
`

export async function meaning(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      url: { type: 'string' },
      model: { type: 'string' },
      pairs: { type: 'string' },
      share: { type: 'string', default: `${defaultShare}` },
      verbose: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  const { url, model, verbose } = values
  const share = Number(values.share)
  if (values.help) return (process.stdout.write(help), 0)
  if (url === undefined && values.pairs === undefined) return measureLocally(model, verbose)
  if (url === undefined || !URL.canParse(url)) return fail(`--url must be a URL\n\n${help}`, 2)
  if (!(share > 0 && share < 1)) return fail(`--share must be between 0 and 1, not ${values.share}`, 2)
  let pairs: readonly LabelledPair[] = []
  try {
    if (values.pairs !== undefined) pairs = parsePairs(await readFile(values.pairs, 'utf8'))
  } catch (error) {
    return fail(`cannot use ${values.pairs}: ${(error as Error).message}`, 2)
  }
  const memories = values.pairs === undefined ? await comparedMemories() : undefined
  if (memories !== undefined) pairs = memories.pairs
  const falseAlarms: LabelledPair[] = []
  let tokens = 0
  let failures = 0
  const detect = detectorAt(url, model, (used) => (tokens += used))
  const scores = { contradictions: [] as number[], harmless: [] as number[] }
  const startMs = performance.now()
  for (const { a, b, contradiction } of pairs) {
    // A failed call raises no conflict, as in a node.
    const score = await detect(a, b).catch((error: unknown) => {
      failures++
      process.stderr.write(`failed: ${a} | ${b}: ${(error as Error).message}\n`)
      return 0
    })
    const calls = scores.contradictions.length + scores.harmless.length + 1
    if (failures === calls && calls === Math.min(maxFirstFailures, pairs.length))
      return fail(`the first ${calls} calls failed: check --url and --model`, 1)
    scores[contradiction ? 'contradictions' : 'harmless'].push(score)
    if (!contradiction && score >= defaultThreshold) falseAlarms.push({ a, b, contradiction })
    if (verbose)
      process.stdout.write(`${score.toFixed(3)}  ${contradiction ? 'contradiction' : 'harmless     '}  ${a} | ${b}\n`)
  }
  const seconds = (performance.now() - startMs) / 1000
  for (const { a, b } of memories?.notCompared ?? []) {
    scores.contradictions.push(0)
    if (verbose) process.stdout.write(`-      not compared   ${a} | ${b}\n`)
  }
  const lines = [
    `${model ?? url}: ${scores.contradictions.length} contradictions, ${scores.harmless.length} harmless pairs, ${failures} failed calls`,
    `per pair: ${(seconds / pairs.length).toFixed(2)} s${tokens > 0 ? `, ${Math.round(tokens / pairs.length)} tokens` : ''}`,
    ...(memories === undefined ? [] : memorySummary(memories, falseAlarms)),
    '',
    ...table(scores, share),
  ]
  process.stdout.write(`${lines.join('\n')}\n`)
  return 0
}

async function measureLocally(model: string | undefined, isVerbose: boolean): Promise<number> {
  if (process.platform !== 'linux') return fail('skipped: it reads the usage of processes from /proc', skippedExitCode)
  const { prepareConflictModel, prepareEmbeddings } = await import('../../../test/e2e/models/real-models.ts')
  const { measureLocalModels } = await import('./local-models.ts')
  try {
    await prepareEmbeddings()
    return (await measureLocalModels(model ?? (await prepareConflictModel()), isVerbose)) ? 0 : 1
  } catch (error) {
    if (!(error instanceof NotInstalled)) throw error
    return fail(`skipped: ${error.message}`, skippedExitCode)
  }
}

function memorySummary({ notCompared, undisputed }: ComparedMemories, falseAlarms: readonly LabelledPair[]): string[] {
  const marked = new Set(falseAlarms.flatMap(({ a, b }) => [a, b]).filter((statement) => undisputed.has(statement)))
  return [
    `contradictions that the node did not compare, which count as missed: ${notCompared.length}`,
    `memories that contradict none, but are marked at the default threshold: ${marked.size} of ${undisputed.size}`,
  ]
}

function fail(message: string, status: number): number {
  process.stderr.write(`${message}\n`)
  return status
}

function detectorAt(
  url: string,
  model: string | undefined,
  onTokens: (used: number) => void,
): (a: string, b: string) => Promise<number> {
  const key = process.env['SKEIN_CONFLICT_MODEL_KEY']
  const meter = { reserve: () => Promise.resolve(onTokens) }
  const chat = model && new ChatModel({ url, model, tokensPerDay: Infinity, ...(key && { key }) }, meter, timeoutMs)
  const side = (text: string): DetectorSide => ({ key: 'note', agent: 'agent', dots: [], text })
  return async (a, b) => {
    const sides = [side(a), side(b)] as const
    const body: DetectorBody = { event: 'detect', detector: 'bench', space: 'bench', rule: 'meaning', sides }
    const signal = AbortSignal.timeout(timeoutMs)
    if (chat) return (await chat.detect(body, signal)).score
    const request = { key: crypto.randomUUID(), body, timeoutMs, signal, now: Date.now }
    return checkResponse(await callEndpoint({ kind: 'webhook', url, allowPrivate: true }, request)).score
  }
}

function table(scores: Scores, share: number): string[] {
  const shown = ({ value, low, high }: Estimate): string =>
    Number.isNaN(value) ? 'none flagged' : `${value.toFixed(2)} (${low.toFixed(2)} to ${high.toFixed(2)})`
  const atShare = `Precision if ${Number((100 * share).toPrecision(3))} % contradict`
  const head = ['Threshold', 'Found', 'False alarms', 'Recall', 'Precision', atShare]
  const rows = thresholds.map((threshold) => {
    const { found, falseAlarms, recall, precision, precisionAtShare } = accuracyAt(scores, threshold, share)
    const name = threshold === defaultThreshold ? `${threshold} (default)` : threshold
    return [name, found, falseAlarms, ...[recall, precision, precisionAtShare].map(shown)]
  })
  const lines = [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`)
  return [...lines, '', 'In parentheses: 95 % confidence intervals.']
}
