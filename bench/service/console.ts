/** Benchmarks the web console in Chromium: bytes, time to first content, live updates, and the load on the node. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import { daemon } from '../../test/support/cli/cli.test-kit.ts'
import { connect, type SkeinClient } from '../../packages/client/index.ts'
import { Journal, minuteMs } from '../../src/node/history/journal.ts'
import { openBrowser } from '../../test/e2e/console/browser.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario, Suite } from '../harness/scenario.ts'

/** The design's budget. Only CPU time and paint time depend on the machine. */
const goals = {
  pageKb: 60,
  scriptKb: 35,
  paintMs: 1_000,
  fastPaintMs: 300,
  liveMs: 100,
  load: 1,
}

/** Page scripts are strings, because DOM types are available only inside the console package. */
const scripts = {
  /** The time of the largest contentful paint, which is the heading. */
  painted: `new Promise((resolve) => {
    new PerformanceObserver((list) => resolve(list.getEntries().at(-1).startTime))
      .observe({ type: 'largest-contentful-paint', buffered: true })
  })`,
  sizes: `[...performance.getEntriesByType('resource'), ...performance.getEntriesByType('navigation')]
    .map(({ name, encodedBodySize }) => [name, encodedBodySize])`,
  /** When the page shows this text. */
  shows: (text: string) => `new Promise((resolve) => {
    new MutationObserver(() => document.body.textContent.includes('${text}') && resolve(Date.now()))
      .observe(document.body, { subtree: true, childList: true, characterData: true })
  })`,
}

async function withConsole<T>(
  entries: number,
  work: (at: {
    readonly page: Page
    readonly url: string
    readonly pid: number
    readonly client: SkeinClient
  }) => Promise<T>,
): Promise<T> {
  return inFolder(async (dir) => {
    await using node = await daemon(['--dir', dir])
    const url = `${node.ready.http}/`
    await using client = await connect({ node: url, agent: 'bench' })
    const space = client.space('shop')
    for (let from = 0; from < entries; from += 1_000) {
      await space.transact((tx) => {
        for (let at = from; at < Math.min(entries, from + 1_000); at++) {
          tx.record(`order/${String(at).padStart(6, '0')}`).set({ customer: `c-${at % 97}`, amount: at })
        }
      }).durable
    }
    const browser = await openBrowser()
    try {
      const page = await browser.newPage({ viewport: { width: 1440, height: 900 } })
      return await work({ page, url, pid: node.child.pid ?? 0, client })
    } finally {
      await browser.close()
    }
  })
}

const first: Scenario = {
  name: 'first screen',
  measures:
    'The first page of a node with a million entries, opened in a browser without a cache: compressed bytes, and the time to its heading, also on a processor that is four times slower.',
  run: ({ quick }: Plan): Promise<Outcome> =>
    withConsole(quick ? 10_000 : 1_000_000, async ({ page, url }) => {
      const session = await page.context().newCDPSession(page)
      await session.send('Network.setCacheDisabled', { cacheDisabled: true })
      const paintsAt = async (rate: number): Promise<readonly number[]> => {
        await session.send('Emulation.setCPUThrottlingRate', { rate })
        const paints: number[] = []
        for (let round = 0; round < (quick ? 3 : 9); round++) {
          await page.goto('about:blank')
          await page.goto(url)
          await page.locator('h1').waitFor()
          paints.push(await page.evaluate<number>(scripts.painted))
        }
        return paints
      }
      const [paints, slow] = [await paintsAt(1), await paintsAt(4)]
      const sizes = await page.evaluate<readonly (readonly [string, number])[]>(scripts.sizes)
      const kb = (ending: string): number =>
        sizes.filter(([name]) => name.endsWith(ending)).reduce((sum, [, size]) => sum + size, 0) / 1_000
      return {
        figures: [
          { name: 'everything, compressed', unit: 'kB', value: exactly(kb('')), goal: { atMost: goals.pageKb } },
          { name: 'scripts, compressed', unit: 'kB', value: exactly(kb('.js')), goal: { atMost: goals.scriptKb } },
          {
            name: 'until the heading is painted',
            unit: 'ms',
            value: spread(paints),
            goal: { atMost: goals.fastPaintMs },
          },
          { name: 'the same, four times slower', unit: 'ms', value: spread(slow), goal: { atMost: goals.paintMs } },
        ],
      }
    }),
}

const live: Scenario = {
  name: 'live',
  measures:
    "The time from another client's write until the open page shows it, and the node's processor time for an open console.",
  run: ({ quick }: Plan): Promise<Outcome> =>
    withConsole(1, async ({ page, url, pid, client }) => {
      await page.goto(`${url}#/data/shop/${encodeURIComponent('order/000000')}`)
      await page.getByText('bench').first().waitFor()
      const times: number[] = []
      for (let round = 0; round < (quick ? 5 : 30); round++) {
        const shown = page.evaluate<number>(scripts.shows(`state-${round}-`))
        // Let the page go idle first, because it batches changes that arrive in quick succession.
        await sleep(400)
        const startMs = Date.now()
        await client
          .space('shop')
          .record('order/000000')
          .set({ state: `state-${round}-` }).durable
        times.push((await shown) - startMs)
      }
      await page.goto(`${url}#/inbox`)
      const seconds = quick ? 5 : 30
      const share = await shareOf(pid, seconds)
      await page.close()
      const alone = await shareOf(pid, seconds)
      return {
        figures: [
          { name: 'from a write to the page', unit: 'ms', value: spread(times), goal: { atMost: goals.liveMs } },
          {
            name: 'of a core, for an open inbox',
            unit: '%',
            value: exactly(Math.max(0, share - alone)),
            goal: { atMost: goals.load },
          },
        ],
      }
    }),
}

/** The processor time that a process uses, in percent of a core. */
async function shareOf(pid: number, seconds: number): Promise<number> {
  /** In hundredths of a second: `utime` and `stime` of proc(5). */
  const used = (): number => {
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? []
    return Number(fields[11]) + Number(fields[12])
  }
  await sleep(1_000)
  const before = used()
  await sleep(seconds * 1_000)
  return (used() - before) / seconds
}

const dayMinutes = 1_440

/** The daily growth of a node's journal in bytes, when every feature is in use and agents come and go. */
async function journalBytes(nodes: number, budgets: number, events: number): Promise<number> {
  let [nowMs, sizeBytes] = [1_800_000_000_000, 0]
  const journal = new Journal({
    now: () => nowMs,
    keep: (key, value) => {
      sizeBytes += key.length + (value?.length ?? 0)
      return Promise.resolve()
    },
    range: async function* () {},
  })
  await journal.start()
  for (let minute = 0; minute < dayMinutes; minute++) {
    nowMs += minuteMs
    for (let at = 0; at < nodes; at++) journal.set(['node', `${at}`.padStart(16, '0')], minute % 60 === at ? 40 : 0)
    for (let at = 0; at < budgets; at++) journal.set(['budget', 'orders', `budget-${at}`], 1_000_000 - 173 * minute)
    for (let at = minute; at < events; at += dayMinutes) {
      nowMs++
      journal.set(['agent', 'orders', `agent-${at % 200}`], minute % 2 === 0 ? '0'.repeat(16) : null)
      journal.write(false)
    }
    journal.write(true)
  }
  return sizeBytes
}

const journalSize: Scenario = {
  name: 'the journal',
  measures: 'The bytes that the journal of recent events takes a day.',
  async run(): Promise<Outcome> {
    const figure = (name: string, sizeBytes: number): Figure => ({
      name,
      unit: 'kB',
      value: exactly(sizeBytes / 1_000),
    })
    return {
      figures: [
        figure('journal a day, 3 nodes and 3 budgets', await journalBytes(3, 3, 0)),
        figure('journal a day, 30 nodes, 50 budgets, 5,000 events', await journalBytes(30, 50, 5_000)),
      ],
    }
  },
}

export const webConsole: Suite = {
  name: 'console',
  description: 'the web console in Chromium: bytes, first content, live updates, the size of the journal',
  scenarios: [first, live, journalSize],
}
