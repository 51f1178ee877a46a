/** The console and the command line never disagree: each heading has the numbers that the command shown beside it prints. */
import { expect, test } from 'vitest'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { openTab } from './browser.ts'
import { describeWithFleet } from './stage.ts'

type Row = Readonly<Record<string, unknown>>

/** The commands for each screen, and the numbers of its heading from their answers. */
const screens: Readonly<
  Record<string, readonly [commands: readonly string[], numbersIn: (answers: readonly never[]) => readonly number[]]>
> = {
  inbox: [
    ['conflicts'],
    ([conflicts = []]: readonly (readonly Row[])[]) => {
      const isWaiting = ({ stage, decides, overdue }: Row) => stage !== 'snoozed' && (decides !== 'agent' || overdue)
      const waiting = conflicts.filter(isWaiting)
      return [waiting.length, waiting.filter(({ dueAt }) => Number(dueAt) < Date.now() + 15 * 60_000).length, 15]
    },
  ],
  fleet: [
    ['agents', 'peers'],
    ([answer, peers]: readonly { readonly agents: readonly Row[]; readonly length: number }[]) => [
      answer?.agents.length ?? 0,
      1 + (peers?.length ?? 0),
    ],
  ],
  work: [
    ['tasks shop --state asking', 'tasks fleet --state asking'],
    (answers: readonly { readonly tasks: readonly Row[] }[]) => [answers.flatMap(({ tasks }) => tasks).length],
  ],
  world: [
    ['drift fleet'],
    ([answer]: readonly {
      readonly things: readonly Row[]
      readonly kinds: readonly { readonly looked: number }[]
    }[]) => [answer?.things.length ?? 0, answer?.kinds.reduce((sum, { looked }) => sum + looked, 0) ?? 0],
  ],
  data: [
    ['spaces'],
    ([spaces = []]: readonly (readonly { readonly entries: number }[])[]) => [
      spaces.length,
      spaces.reduce((sum, { entries }) => sum + entries, 0),
    ],
  ],
  audit: [['verify --audit'], ([answer]: readonly { readonly lines: number }[]) => [answer?.lines ?? 0]],
}

describeWithFleet('headings', (stage) => {
  test.each(Object.entries(screens))('%s', async (place, [commands, numbersIn]) => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/${place}`)
    const heading = async (): Promise<readonly number[]> =>
      ((await tab.page.locator('h1').textContent())?.match(/\d+/g) ?? []).map(Number)
    const said = async (command: string): Promise<never> => {
      const { out } = await skein([...command.split(' '), '--json', '--node', stage.fleet.urls[0]])
      return JSON.parse(out) as never
    }
    // The fleet is at work, so both are asked until they tell of the same moment.
    const expected = async (): Promise<readonly number[]> => numbersIn(await Promise.all(commands.map(said)))
    await expect
      .poll(async () => [await heading(), await expected()].map(String))
      .toSatisfy(([shown, printed]: readonly string[]) => shown === printed && shown !== '')
  })
})
