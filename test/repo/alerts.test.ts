/** Every problem that health reports reaches an operator. `monitoring.nightly.test.ts` runs the alerts in Prometheus. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { agentsPlugin } from '../../packages/agents/plugin.ts'
import { defaultPlugins } from '../../packages/cli/daemon/plugins.ts'
import { withAddedKinds } from '../../packages/health/health-report.ts'
import { features } from '../../src/open/features.ts'

interface Rule {
  readonly alert: string
  readonly expr: string
}

test('each kind of problem is selected by one alert, or alerts.yaml says why it is not', async () => {
  const plugins = [...features(), ...defaultPlugins(), agentsPlugin]
  const kinds = withAddedKinds(await Promise.all(plugins.flatMap((plugin) => plugin.loadHealthChecks?.() ?? [])))
  const text = readFileSync(join(import.meta.dirname, '../../deploy/monitoring/alerts.yaml'), 'utf8')
  const { groups } = parse(text) as { readonly groups: readonly { readonly rules: readonly Rule[] }[] }
  const rules = groups.flatMap((group) => group.rules)
  const selected = rules.flatMap(
    ({ expr }) => /skein_health_problems\{kind=~"(.*?)"\}/.exec(expr)?.[1]?.split('|') ?? [],
  )
  const omissions = Array.from(text.matchAll(/# The kind `(\w+)` is left out, because (.+)/g))

  expect([...selected, ...omissions.map(([, kind = '']) => kind)].toSorted()).toEqual(kinds.toSorted())
  const namedAlerts = omissions.flatMap(([, , reason = '']) => reason.match(/\bSkein[A-Z]\w+/g) ?? [])
  expect(rules.map(({ alert }) => alert)).toEqual(expect.arrayContaining(namedAlerts))
})
