/** The files in deploy/ match this version: the settings, routes, ports and files that they name exist. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { parse } from 'yaml'
import { variableOf, settingNames } from '../../packages/cli/config.ts'
import { nodeImage } from '../support/containers/node-image.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { notesOf, shippedOf } from '../../scripts/release/texts.ts'
import { daemonHeapOptions } from '../../packages/client/local/start-node.ts'
import { openOrConnect } from '../../packages/client/local/open-or-connect.ts'

const root = join(import.meta.dirname, '../..')
const read = (path: string): string => readFileSync(join(root, path), 'utf8')

test('the command in the reference turns the alerts into a valid Kubernetes object', () => {
  const block = /^```sh\n([^`]*PrometheusRule[^`]*)```$/m.exec(read('docs/reference/metrics.md'))?.[1] ?? ''
  const output = execFileSync('bash', ['-c', `kubectl() { [ "$3" != - ] || cat; }\n${block}`], {
    cwd: root,
    encoding: 'utf8',
  })
  const alerts = parse(read('deploy/monitoring/alerts.yaml')) as object
  expect(parse(output)).toMatchObject({ kind: 'PrometheusRule', metadata: { name: 'skein' }, spec: alerts })
})

test('the exit code of the probe follows the response status of the node', { tags: 'nightly' }, async () => {
  const statuses: Readonly<Record<string, number>> = { '/healthz': 200, '/readyz?gaps=1': 503 }
  const server = createServer((request, response) => {
    response.statusCode = statuses[request.url ?? ''] ?? 404
    response.end()
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  const { port } = server.address() as AddressInfo
  const { spawn } = await import('node:child_process')
  const exit = (path: string, where: Readonly<Record<string, string>>): Promise<number | null> =>
    new Promise((resolve) => {
      const env = { ...process.env, ...where }
      spawn(process.execPath, [join(root, 'bin/probe.js'), path], { env }).on('close', resolve)
    })
  const remote = { SKEIN_NODE: `http://127.0.0.1:${port}` }
  expect(await exit('/healthz', remote)).toBe(0)
  expect(await exit('/readyz?gaps=1', remote)).toBe(1)
  expect(await exit('/healthz', { SKEIN_NODE: 'http://127.0.0.1:1' })).toBe(1)
  await using folder = await temporaryDir()
  expect(await exit('/readyz', { SKEIN_DIR: folder.dir })).toBe(1)
  // The probe is for containers, and does not look for a named pipe.
  if (process.platform === 'win32') return
  await using _node = await openOrConnect({ dir: folder.dir })
  expect(await exit('/readyz', { SKEIN_DIR: folder.dir })).toBe(0)
  // The value has the format of `--node`, because commands in the container read the same variable.
  expect(await exit('/readyz', { SKEIN_NODE: `unix:${folder.dir}/node.sock` })).toBe(0)
  expect(await exit('/readyz', { SKEIN_NODE: '', SKEIN_DIR: folder.dir })).toBe(0)
})

test('packages and actions are pinned by hash', () => {
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
    readonly packages: Readonly<Record<string, { readonly integrity?: string; readonly link?: true }>>
  }
  const fetched = Object.entries(packages).filter(([path, { link }]) => path.includes('node_modules/') && !link)
  expect(fetched.filter(([, { integrity }]) => !integrity?.startsWith('sha512-'))).toEqual([])
  const folder = join(root, '.github/workflows')
  const uses = readdirSync(folder).flatMap(
    (name) => readFileSync(join(folder, name), 'utf8').match(/uses: [^.\s].*/g) ?? [],
  )
  expect(uses.length).toBeGreaterThan(10)
  expect(uses.filter((line) => !/@[0-9a-f]{40} # v\d/.test(line))).toEqual([])
})

describe('a release', () => {
  test('its notes are the section of the changelog', () => {
    const changelog =
      '# Changelog\n\n## 0.2.0\n\nNew and\nbetter.\n\n### Tasks\n\n- One\n  line\n- Two\n\n## 0.1.0\n\nOld.\n'
    expect(notesOf(changelog, '0.2.0')).toBe('New and better.\n\n### Tasks\n\n- One line\n- Two\n')
    expect(notesOf(changelog, '0.1.0')).toBe('Old.\n')
    expect(() => notesOf(changelog, '0.2')).toThrow('CHANGELOG.md has no section "## 0.2"')
    const { version } = JSON.parse(read('package.json')) as { readonly version: string }
    expect(notesOf(read('CHANGELOG.md'), version)).toMatch(/^- /m)
    const table = '| Before | Now |\n| --- | --- |\n| a | b |\n'
    expect(notesOf(`## 0.1.0\n\n${table}`, '0.1.0')).toBe(table)
  })

  test('its SBOM lists only the packages that are shipped', () => {
    const all = {
      metadata: { component: { name: 'folder', 'bom-ref': 'skein@1.0.0' } },
      components: [{ 'bom-ref': 'ws@8.0.0', properties: [{ name: 'development' }] }, { 'bom-ref': 'vitest@5.0.0' }],
      dependencies: [
        { ref: 'skein@1.0.0', dependsOn: ['ws@8.0.0', 'vitest@5.0.0'] },
        { ref: 'vitest@5.0.0', dependsOn: [] },
      ],
    }
    expect(shippedOf(all, new Set(['ws@8.0.0']))).toEqual({
      metadata: { component: { name: 'skein', 'bom-ref': 'skein@1.0.0' } },
      components: [{ 'bom-ref': 'ws@8.0.0', properties: [] }],
      dependencies: [{ ref: 'skein@1.0.0', dependsOn: ['ws@8.0.0'] }],
    })
  })
})

describe('Dockerfile', () => {
  const lines = read('deploy/Dockerfile').split('\n')

  test('runs `skein up` as a non-root user, with a health check from the package', () => {
    const probe = /^HEALTHCHECK .* CMD \["node", "\/app\/([^"]+)"/m.exec(lines.join('\n'))?.[1]
    expect(existsSync(join(root, probe ?? 'none'))).toBe(true)
    expect(lines).toContain('USER 10001:10001')
    expect(lines).toContain('CMD ["up", "--json"]')
  })

  test.each(['Dockerfile', 'source.Dockerfile'])('%s has the official image of Node.js as its only base', (name) => {
    expect(read(`deploy/${name}`).match(/(?<=^FROM )(?!system\b)\S+/gm)).toEqual([nodeImage])
  })

  test('has the same last stage as the image that is built from source', () => {
    const lastStage = (path: string): string | undefined =>
      read(path)
        .split(/^FROM /m)
        .at(-1)
    expect(lastStage('deploy/source.Dockerfile')).toBe(lastStage('deploy/Dockerfile'))
  })

  test('sets only HOME, the arenas of glibc and variables that are settings', () => {
    const names = lines.flatMap((line) => /^ENV (\w+)=/.exec(line)?.[1] ?? [])
    for (const name of names) expect([...settingNames.map(variableOf), 'HOME', 'MALLOC_ARENA_MAX']).toContain(name)
  })
})

test('the data directory is a subdirectory of the mount point, so that it can be renamed and replaced', () => {
  const dockerfile = read('deploy/Dockerfile')
  const volume = /^VOLUME (.+)$/m.exec(dockerfile)?.[1]
  expect(/^ENV SKEIN_DIR=(.+)$/m.exec(dockerfile)?.[1]).toBe(`${volume}/node`)
  const unit = read('deploy/skein.service')
  const state = /^StateDirectory=(.+)$/m.exec(unit)?.[1]
  expect(/^Environment=SKEIN_DIR=(.+)$/m.exec(unit)?.[1]).toBe(`/var/lib/${state}/node`)
})

test.for(['skein', 'skein-agents'])('the packaged %s limits its heap as a background node does', (name) => {
  expect(read(`deploy/debian/usr/bin/${name}`)).toContain(`/node ${daemonHeapOptions.join(' ')} `)
})

test('systemd accepts the unit, if systemd is installed', ({ skip }) => {
  const unit = read('deploy/skein.service')
  expect(unit).toContain('ExecStart=/usr/bin/env skein up --config /etc/skein/skein.json')
  let output: string
  try {
    output = execFileSync('systemd-analyze', ['verify', '--man=no', join(root, 'deploy/skein.service')], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'pipe'],
    })
  } catch (error) {
    const { code, stderr = '' } = error as { readonly code?: string; readonly stderr?: string }
    if (code === 'ENOENT') return skip('systemd is not installed')
    output = stderr
  }
  expect(output.split('\n').filter((line) => line.includes('skein.service'))).toEqual([])
})
