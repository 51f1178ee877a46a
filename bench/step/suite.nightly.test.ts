/** Checks that the suite runs. It installs nothing, and judges no time. */
import { expect, test } from 'vitest'
import { loadSystem } from '../convergence/systems.ts'
import { agentStep } from './suite.ts'

test.for(agentStep.scenarios)('$name is measured on all systems', { timeout: 300_000 }, async (scenario, { skip }) => {
  for (const system of ['redis', 'nats'] as const) {
    const reason = await (await loadSystem(system)).available?.()
    if (reason !== undefined) skip(reason)
  }
  const { figures } = await scenario.run({ quick: true, progress: () => undefined })
  expect(figures.filter(({ name }) => name.startsWith('30 ms, pipelined: Skein beside'))).toHaveLength(4)
})
