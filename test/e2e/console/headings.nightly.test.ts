/** The console and the CLI agree: each heading has the same numbers as the output of the screen's CLI command. */
import { expect, test } from 'vitest'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { openTab } from './browser.ts'
import { describeWithFleet } from './suite.ts'

type Row = Readonly<Record<string, unknown>>

/** The commands for each screen, and a function that derives the heading's numbers from their output. */
const screens: Readonly<
  Record<
    string,
    readonly [commands: readonly string[], expectedNumbers: (outputs: readonly never[]) => readonly number[]]
  >
> = {
  conflicts: [['conflicts'], ([conflicts = []]: readonly (readonly Row[])[]) => [conflicts.length]],
  agents: [
    ['activity', 'peers'],
    ([output, peers]: readonly { readonly agents: readonly Row[]; readonly length: number }[]) => [
      output?.agents.length ?? 0,
      1 + (peers?.length ?? 0),
    ],
  ],
  tasks: [
    ['tasks shop --state escalated', 'tasks fleet --state escalated'],
    (outputs: readonly { readonly tasks: readonly Row[] }[]) => [outputs.flatMap(({ tasks }) => tasks).length],
  ],
  drift: [
    ['drift fleet'],
    ([output]: readonly {
      readonly resources: readonly Row[]
      readonly kinds: readonly { readonly resourceCount: number }[]
    }[]) => [
      output?.resources.length ?? 0,
      output?.kinds.reduce((sum, { resourceCount }) => sum + resourceCount, 0) ?? 0,
    ],
  ],
  data: [
    ['spaces'],
    ([spaces = []]: readonly (readonly { readonly entries: number }[])[]) => [
      spaces.length,
      spaces.reduce((sum, { entries }) => sum + entries, 0),
    ],
  ],
  audit: [['verify --audit'], ([output]: readonly { readonly lines: number }[]) => [output?.lines ?? 0]],
}

describeWithFleet('headings', (stage) => {
  test.each(Object.entries(screens))('%s', async (screen, [commands, expectedNumbers]) => {
    await using tab = await openTab(stage.browser, `${stage.fleet.urls[0]}#/${screen}`)
    const heading = async (): Promise<readonly number[]> =>
      ((await tab.page.locator('h1').textContent())?.match(/\d+/g) ?? []).map(Number)
    const runCommand = async (command: string): Promise<never> => {
      const { out } = await skein([...command.split(' '), '--json', '--node', stage.fleet.urls[0]])
      return JSON.parse(out) as never
    }
    // The fleet is changing, so poll both until they reflect the same state.
    const expected = async (): Promise<readonly number[]> =>
      expectedNumbers(await Promise.all(commands.map(runCommand)))
    await expect
      .poll(async () => [await heading(), await expected()].map(String))
      .toSatisfy(([shown, printed]: readonly string[]) => shown === printed && shown !== '')
  })
})
