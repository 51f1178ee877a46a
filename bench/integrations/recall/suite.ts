/**
 * Benchmarks memory search against SQLite and a vector store. `LOCOMO=FOLDER` also measures
 * recall on the LoCoMo conversations; the folder must contain the JSON files of `data/locomo10.zip` in the repository
 * snap-research/locomo.
 */
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { prng } from '../../../src/base/prng.ts'
import { quantize } from '../../../packages/memory/embedding-search.ts'
import { LocalModel } from '../../../packages/memory/node/local-model.ts'
import { installPackages, versionsIn } from '../../convergence/competitors/packages.ts'
import { inFolder } from '../../harness/temp-dir.ts'
import { exactly, percentile } from '../../harness/measure.ts'
import type { Figure, Plan, Scenario, Suite } from '../../harness/scenario.ts'
import { found, meaningOf, memories, peers } from './memories.ts'
import type { Embed, OpenMemory, Query, Text } from './memories.ts'
import { customers, things, type Conversation } from './generated.ts'
import { facts } from './questions.ts'

const model = 'Xenova/all-MiniLM-L6-v2'

const own: Conversation = {
  texts: facts,
  questions: facts.flatMap(({ question }, at) => (question === undefined ? [] : [{ text: question, answers: [at] }])),
}

function locomo(folder: string): Conversation[] {
  interface Turn {
    readonly speaker: string
    readonly dia_id: string
    readonly text: string
  }
  interface Question {
    readonly question: string
    readonly evidence: readonly string[]
    readonly category: number
  }
  return readdirSync(folder).map((file) => {
    const talk = JSON.parse(readFileSync(join(folder, file), 'utf8')) as Readonly<Record<string, unknown>>
    const turns = Object.keys(talk).flatMap((name) => (/^session_\d+$/.test(name) ? (talk[name] as Turn[]) : []))
    const places = new Map(turns.map(({ dia_id: id }, at) => [id, at]))
    return {
      texts: turns.map(({ speaker, text }) => ({ about: speaker, text })),
      // Questions of category 5 have no answer.
      questions: (talk['qa'] as Question[])
        .filter(({ category, evidence }) => category !== 5 && evidence.length > 0)
        .map(({ question, evidence }) => ({ text: question, answers: evidence.map((id) => places.get(id) ?? -1) })),
    }
  })
}

const counts = [5, found]

/** The mean recall@5 and recall@10 of each memory, in percent. */
async function recall(conversations: readonly Conversation[], embed: Embed): Promise<ReadonlyMap<string, number>> {
  const sums = new Map<string, number>()
  for (const { texts, questions } of conversations) {
    await inFolder(async (dir) => {
      const vectors = await embed(texts.map(meaningOf))
      const filled = texts.map((text, at) => ({ ...text, vector: vectors[at]! }))
      for (const memory of memories) {
        // It matches only the whole question as a substring, which never occurs.
        await using open = await memory.open(filled, dir, embed)
        for (const { text, answers } of questions) {
          const [vector] = await embed([text])
          const places = await open.search({ text, vector: vector! })
          for (const count of counts) {
            const first = places.slice(0, count)
            const share = answers.filter((at) => first.includes(at)).length / answers.length
            const name = `first ${count}: ${memory.name}`
            sums.set(name, (sums.get(name) ?? 0) + share)
          }
        }
      }
    })
  }
  const asked = conversations.reduce((sum, { questions }) => sum + questions.length, 0)
  return new Map([...sums].map(([name, sum]) => [name, (100 * sum) / asked]))
}

async function install(progress: Plan['progress']): Promise<string> {
  const missing = await installPackages(progress, peers)
  if (missing !== undefined) throw new Error(missing)
  return versionsIn(peers, ['sqlite-vec', '@huggingface/transformers'])
}

/** `minLead` is the number of percentage points by which Skein must beat both baselines. */
function recallOn(
  name: string,
  description: string,
  conversations: () => readonly Conversation[],
  minLead = 1,
): Scenario {
  return {
    name,
    measures: `The share of the answers among the top results, for ${description}. No language model is used. The lead is that of Skein over both baselines.`,
    async run({ progress }) {
      const notes = [await install(progress), `the vectors are of ${model}`]
      const local = new LocalModel(model, [new URL('package.json', peers).href])
      const vectors = new Map<string, Float32Array>()
      const embed: Embed = async (texts) => {
        // Batches of texts with similar lengths are embedded fastest.
        const missing = [...new Set(texts)]
          .filter((text) => !vectors.has(text))
          .sort((one, other) => one.length - other.length)
        for (let from = 0; from < missing.length; from += 64) {
          progress(`${name}: ${vectors.size} texts have vectors`)
          const some = missing.slice(from, from + 64)
          for (const [at, vector] of (await local.embed(some)).entries())
            vectors.set(some[at]!, Float32Array.from(vector))
        }
        return texts.map((text) => vectors.get(text)!)
      }
      const shares = await recall(conversations(), embed)
      local.close()
      if (process.env['UPDATE_VECTORS'] !== undefined) writeVectors(vectors)
      const figures = counts.flatMap((count): Figure[] => {
        const of = [...shares].filter(([name]) => name.startsWith(`first ${count}: `))
        const plain = of.flatMap(([name, share]) => (name.includes('plain') ? share : []))
        const lead = shares.get(`first ${count}: Skein, words and meaning`)! - Math.max(...plain)
        return [
          ...of.map(([name, share]): Figure => ({ name, unit: '%', value: exactly(share) })),
          { name: `first ${count}: lead`, unit: '%', value: exactly(lead), goal: { atLeast: minLead } },
        ]
      })
      return { figures, notes }
    },
  }
}

/** `test/integration/node/recall.test.ts` searches with these vectors, because a test cannot wait for a model. */
function writeVectors(vectors: ReadonlyMap<string, Float32Array>): void {
  const lines = Object.fromEntries(
    [...vectors].map(([text, vector]) => [text, Buffer.from(quantize(vector).buffer).toString('base64')]),
  )
  writeFileSync(new URL('vectors.json', import.meta.url), `${JSON.stringify(lines, undefined, 2)}\n`)
}

const dimensions = 384
const topics = 2_000

/** Sentences of the documentation in random pairs, and vectors around some topics. */
function manyTexts(count: number): { texts: Text[]; near: () => Float32Array } {
  const chance = prng(1)
  const docs = new URL('../../../docs/', import.meta.url)
  const sentences = ['guide', 'reference', 'internals'].flatMap((folder) =>
    readdirSync(new URL(folder, docs))
      .filter((file) => file.endsWith('.md'))
      .flatMap((file) => readFileSync(new URL(`${folder}/${file}`, docs), 'utf8').split(/(?<=[.!?])\s+/))
      .filter((sentence) => sentence.length > 20 && sentence.length < 200),
  )
  const noise = (): number => (chance.below(1_000) + chance.below(1_000) + chance.below(1_000)) / 500 - 3
  const centres = Array.from({ length: topics }, () => Float32Array.from({ length: dimensions }, noise))
  const near = (): Float32Array => chance.pick(centres).map((one) => one + noise())
  const texts = Array.from({ length: count }, (_, at) => ({
    about: `module-${at % (count / 5)}`,
    text: `${chance.pick(sentences)} ${chance.pick(sentences)} team ${at}`,
    vector: near(),
  }))
  return { texts, near }
}

/** Processor time of each search in ms. */
async function timesOf({ search }: OpenMemory, queries: readonly Query[]): Promise<number[]> {
  const times: number[] = []
  for (const [at, query] of queries.entries()) {
    const usage = process.cpuUsage()
    await search(query)
    const { user, system } = process.cpuUsage(usage)
    // The first searches warm up the compiler.
    if (at >= queries.length / 4) times.push((user + system) / 1_000)
  }
  return times
}

const speed: Scenario = {
  name: 'speed',
  measures:
    'Searches in 100,000 texts of two sentences: processor time, which does not depend on other load. Computing the vector of a query is not part of it.',
  async run({ quick, progress }) {
    const versions = await install(progress)
    const { texts, near } = manyTexts(quick ? 5_000 : 100_000)
    const questions = own.questions.map(({ text }) => text)
    const figures: Figure[] = []
    await inFolder(async (dir) => {
      for (const memory of memories) {
        progress(`speed: ${memory.name}`)
        const queries = Array.from({ length: 200 }, (_, at) => ({
          text: questions[at % questions.length]!,
          vector: near(),
        }))
        const vectorOf = new Map(queries.map(({ text, vector }) => [text, vector]))
        const embed: Embed = (all) => Promise.resolve(all.map((text) => vectorOf.get(text)!))
        await using open = await memory.open(texts, dir, embed)
        const times = await timesOf(open, queries)
        const { name } = memory
        const { heldMb } = open
        const goal = memory.maxMs === undefined ? {} : { goal: { atMost: memory.maxMs } }
        figures.push({ name: `${name}: median`, unit: 'ms', value: exactly(percentile(times, 0.5)) })
        figures.push({ name: `${name}: 95 %`, unit: 'ms', value: exactly(percentile(times, 0.95)), ...goal })
        if (heldMb !== undefined)
          figures.push({ name: `${name}: memory`, unit: 'MB', value: exactly(heldMb), goal: { atMost: 150 } })
      }
    })
    return {
      figures,
      notes: [
        versions,
        `${texts.length.toLocaleString('en')} texts, vectors of ${dimensions} dimensions around ${topics.toLocaleString('en')} topics`,
      ],
    }
  },
}

const folder = process.env['LOCOMO']

export const recallSuite: Suite = {
  name: 'recall',
  isStrict: true,
  description: 'memory search, compared with SQLite and a vector store (LOCOMO=FOLDER adds the questions of LoCoMo)',
  scenarios: [
    speed,
    recallOn('own questions', '50 questions, half of which share no word with their answer', () => [own], 0),
    recallOn('customers', '538 questions in other words, about 200 people with 25 facts each', () => [customers()]),
    recallOn('things', '539 questions in other words, about 240 machines and projects, and 1,440 codes', () => [
      things(),
    ]),
    ...(folder === undefined ? [] : [recallOn('LoCoMo', 'the questions of LoCoMo', () => locomo(folder))]),
  ],
}
