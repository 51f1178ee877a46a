/** The commands that `skein undo` prints for tasks and conflicts. */
import { cluster } from '@skein/testing/cluster'
import { expect, test } from 'vitest'
import { skein, type CliResult } from '../../../test/support/cli/cli.test-kit.ts'

test('the log names a rogue worker, and the commands of its undo leave no task listed', async () => {
  await using fleet = await cluster(1, { processes: true })
  const run = (command: string): Promise<CliResult> =>
    skein(command.split(' '), { environment: { SKEIN_NODE: fleet.url(0), SKEIN_TOKEN: fleet.token(0) } })
  const space = fleet.nodes[0].space('shop')
  const [good, rogue] = [space.as({ agent: 'good' }), space.as({ agent: 'rogue' })]
  for (const id of ['ship/1', '--ship/2']) {
    await good.tasks.add(id, { input: 1 })
    const { attempt = '' } = (await rogue.tasks.begin(id, { input: 1 })) ?? {}
    await rogue.tasks.heartbeat(id, attempt)
    await rogue.tasks.finish(id, attempt, { result: 'nothing shipped' })
  }
  await good.tasks.add('ship/3', { input: 1 })
  await rogue.tasks.decide('ship/3', 'drop')
  for (const id of ['mail/1', 'mail/2']) await rogue.tasks.add(id, { input: 1 })
  await good.tasks.begin('mail/1', { input: 1 })
  await good.tasks.add('report/1', { input: 1, after: ['mail/2'] })
  expect((await run('log shop --since 10m')).out).toMatch(/rogue\t2\t3\t0/)

  const undo = 'undo shop --by rogue --since 10m --yes'
  const { code, out } = await run(undo)
  const commands = Array.from(out.matchAll(/ (tasks \w+ shop .*)$/gm), ([, command = '']) => command)
  expect({ code, commands: commands.length }, out).toEqual({ code: 1, commands: 5 })
  for (const command of commands) expect(await run(command), command).toMatchObject({ code: 0 })
  expect(await run(undo)).toMatchObject({ code: 0 })
  const { tasks } = await space.tasks.list()
  expect(
    tasks
      .filter(({ state }) => state !== 'cancelled')
      .map(({ id, state }) => `${id} ${state}`)
      .sort(),
  ).toEqual(['--ship/2 ready', 'ship/1 ready', 'ship/3 ready'])
}, 120_000)
