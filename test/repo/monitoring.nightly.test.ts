/**
 * The alerts and the dashboard in deploy/monitoring/ match the metrics of a node, and the guide explains every alert.
 */
import { spawn, spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { parse } from 'yaml'
import { workingFleet } from '../support/cli/fleet.test-kit.ts'
import { defaultDueMs } from '../../src/conflicts/record/triage.ts'
import { lagTargetMs } from '../../packages/health/health-report.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { loadMetricTable, metricPrefix } from '../../packages/cli/telemetry/metrics.ts'
import { features } from '../../src/open/features.ts'

const folder = join(import.meta.dirname, '../../deploy/monitoring')
const read = (path: string): string => readFileSync(join(folder, path), 'utf8')

interface Alert {
  readonly alert: string
  readonly expr: string
  readonly annotations: Readonly<Record<string, string>>
}

interface Panel {
  readonly title: string
  readonly targets?: readonly { readonly expr: string }[]
}

const { groups } = parse(read('alerts.yaml')) as { readonly groups: readonly { readonly rules: readonly Alert[] }[] }
const alerts = groups.flatMap(({ rules }) => rules)
const { panels } = JSON.parse(read('dashboard.json')) as { readonly panels: readonly Panel[] }
const queries = panels.flatMap(({ title, targets = [] }) => targets.map(({ expr }) => ({ title, expr })))
const selector = /\b(?:skein_\w+|process_\w+|up)\b(?:\{[^}]*\})?/g

describe('metrics', () => {
  const used = [...alerts, ...queries].flatMap(({ expr }) => expr.match(selector) ?? [])

  test('every metric and label in alerts and panels exists', async () => {
    const table = await loadMetricTable(features())
    const unknown = used.filter((series) => {
      const [, name = '', labels = ''] = /^(\w+)(?:\{(.*)\})?$/.exec(series) ?? []
      if (!name.startsWith(metricPrefix)) return false
      const definition = table[name.slice(metricPrefix.length).replace(/_(?:bucket|sum)$/, '')]
      const named = [...labels.matchAll(/(\w+)=/g)].map(([, label = '']) => label)
      return definition === undefined || named.some((label) => label !== 'job' && !definition.labels.includes(label))
    })
    expect(used.length).toBeGreaterThan(40)
    expect(unknown).toEqual([])
  })
})

describe('alerts', () => {
  test('each has a section in the guide, and links to it', () => {
    const guide = readFileSync(join(folder, '../../docs/guide/troubleshooting.md'), 'utf8')
    const sections = [...guide.matchAll(/^### (Skein\w+)$/gm)].map(([, name]) => name)
    expect(sections).toEqual(alerts.map(({ alert }) => alert))
    for (const { alert, annotations } of alerts) {
      expect(annotations['console_url']).toMatch(/^#\/\w+$/)
      expect(annotations['runbook_url']).toBe(`docs/guide/troubleshooting.md#${alert.toLowerCase()}`)
    }
  })

  test('a conflict is overdue after the default deadline for its severity', () => {
    const { expr = '' } = alerts.find(({ alert }) => alert === 'SkeinDecisionOverdue') ?? {}
    const limits = [...expr.matchAll(/severity="(\w+)"\} > (\d+)/g)].map(([, severity, s]) => [severity, Number(s)])
    const { low: _, ...due } = defaultDueMs
    expect(limits).toEqual(Object.entries(due).map(([severity, ms]) => [severity, ms / 1000]))
  })

  test('the alert for lag has the target of the health report', () => {
    const { expr = '' } = alerts.find(({ alert }) => alert === 'SkeinReplicationLag') ?? {}
    expect([...expr.matchAll(/> ([\d.]+)/g)].map(([, s]) => 1000 * Number(s))).toEqual([lagTargetMs, lagTargetMs])
  })

  test('each fires in its situation, and none in a healthy fleet', ({ skip }) => {
    skip(
      spawnSync('promtool', ['--version']).status !== 0,
      'promtool is not installed (Debian: apt-get install prometheus)',
    )
    for (const args of [
      ['check', 'rules', 'alerts.yaml'],
      ['test', 'rules', 'alerts.test.yaml'],
    ]) {
      const { status, stdout, stderr } = spawnSync('promtool', args, { cwd: folder, encoding: 'utf8' })
      expect(status, stdout + stderr).toBe(0)
    }
  })
})

test('Prometheus scrapes a real fleet: every panel has a value, alerts find their series, and none fires', async ({
  skip,
}) => {
  skip(
    spawnSync('prometheus', ['--version']).status !== 0,
    'Prometheus is not installed (Debian: apt-get install prometheus)',
  )
  await using temp = await temporaryDir()
  await using fleet = await workingFleet(temp.dir)
  const targets = [fleet.one, fleet.two].map(({ ready }) => new URL(ready.http).host)
  await using prometheus = await startPrometheus(temp.dir, targets, fleet.caFile)
  const empty = async (all: readonly { readonly title: string; readonly expr: string }[]): Promise<string[]> => {
    const answers = await Promise.all(
      all.map(async ({ title, expr }) => ((await prometheus.values(expr)).some(Number.isFinite) ? [] : [title])),
    )
    return answers.flat()
  }
  const alertSeries = alerts.flatMap(({ expr }) =>
    (expr.match(selector) ?? []).map((series) => ({ title: series, expr: series })),
  )
  const all = [...queries, ...alertSeries]
  const listEmpty = async (): Promise<string[]> => {
    await fleet.work()
    return empty(all)
  }
  await expect.poll(listEmpty, { timeout: 150_000 }).toEqual([])
  await expect
    // This fleet has unrepaired drift, so one alert is pending and would fire after some hours.
    .poll(async () => (await prometheus.alerts()).map((alert) => alert.replace('pending', 'inactive')))
    .toEqual(alerts.map(({ alert }) => `${alert}: ok, inactive`))
})

async function startPrometheus(dir: string, targets: readonly string[], caFile: string) {
  const config = {
    global: { scrape_interval: '1s', evaluation_interval: '1s' },
    rule_files: [join(folder, 'alerts.yaml')],
    scrape_configs: [
      { job_name: 'skein', scheme: 'https', tls_config: { ca_file: caFile }, static_configs: [{ targets }] },
    ],
  }
  const file = join(dir, 'prometheus.json') // JSON is YAML
  await writeFile(file, JSON.stringify(config))
  const args = [`--config.file=${file}`, `--storage.tsdb.path=${join(dir, 'samples')}`]
  const child = spawn('prometheus', [...args, '--web.listen-address=127.0.0.1:0'], {
    stdio: ['ignore', 'ignore', 'pipe'],
  })
  const ended = new Promise((resolve) => child.on('close', resolve))
  const address = await new Promise<string>((resolve, reject) => {
    let log = ''
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      log += text
      const listening = /msg="Listening on" address=(\S+)/.exec(log)?.[1]
      if (listening !== undefined) resolve(listening)
    })
    void ended.then(() => reject(new Error(log)))
  })
  const get = async <Data>(path: string): Promise<Data> => {
    const response = await fetch(`http://${address}/api/v1/${path}`)
    const { data, error } = (await response.json()) as { readonly data: Data; readonly error?: string }
    if (error !== undefined) throw new Error(`${path}: ${error}`)
    return data
  }
  return {
    async values(query: string): Promise<number[]> {
      const filled = query.replaceAll('$job', 'skein').replaceAll('$__rate_interval', '30s')
      const { result } = await get<{ readonly result: readonly { readonly value: readonly [number, string] }[] }>(
        `query?query=${encodeURIComponent(filled)}`,
      )
      return result.map(({ value }) => Number(value[1]))
    },
    async alerts(): Promise<string[]> {
      interface Rule {
        readonly name: string
        readonly health: string
        readonly state: string
      }
      const response = await get<{ readonly groups: readonly { readonly rules: readonly Rule[] }[] }>('rules')
      return response.groups.flatMap(({ rules }) =>
        rules.map(({ name, health, state }) => `${name}: ${health}, ${state}`),
      )
    },
    [Symbol.asyncDispose]: async () => {
      child.kill('SIGTERM')
      await ended
    },
  }
}
