/** `helm lint` and `helm template` of deploy/helm/skein. The `kubernetes` suite runs the chart on a cluster. */
import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync, readdirSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { parse, parseAllDocuments } from 'yaml'
import { resolveConfig, type ResolvedConfig } from '../../packages/cli/config.ts'
import { parseJoinToken } from '../../src/node/security/join-token.ts'
import { allPermissions } from '../../src/service/auth/permissions.ts'
import { ProvisionedTokens } from '../../src/service/auth/provisioned-tokens.ts'
import { routes } from '../support/daemon-routes.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'

const root = join(import.meta.dirname, '../..')
const chart = join(root, 'deploy/helm/skein')
const everything = ['serviceMonitor.enabled=true', 'examples.client.replicas=1', 'examples.sidecar.replicas=1']
const https = 'tls.existingSecret=certificate'

interface Container extends Partial<Record<`${'startup' | 'liveness' | 'readiness'}Probe`, Probe>> {
  readonly env: readonly { readonly name: string; readonly value?: string }[]
  readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string }[]
}

interface Probe {
  readonly httpGet: { readonly scheme: string; readonly path: string }
}

interface Manifest {
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly data: Readonly<Record<string, string>>
  readonly spec: {
    readonly ingress: readonly { readonly ports: readonly { readonly port: number }[] }[]
    readonly endpoints: readonly [{ readonly scheme?: string; readonly tlsConfig?: object }]
    readonly template: {
      readonly spec: { readonly containers: readonly [Container]; readonly volumes: readonly object[] }
    }
  }
}

/** An argument of `--set`, or the content of a values file. */
type Values = string | object

function helm(words: readonly string[], values: readonly Values[]): string {
  const settings = values.map((value) => (typeof value === 'string' ? `--set=${value}` : '--values=-'))
  const input = JSON.stringify(values.find((value) => typeof value !== 'string'))
  return execFileSync('helm', [...words, chart, ...settings], { encoding: 'utf8', stdio: 'pipe', input })
}

function render(...values: Values[]): Manifest[] {
  return parseAllDocuments(helm(['template', 'skein'], values)).map((document) => {
    expect(document.errors).toEqual([])
    return document.toJS() as Manifest
  })
}

function manifestOf(kind: string, ...values: string[]): Manifest {
  return render(...values).find((manifest) => manifest.kind === kind) as Manifest
}

test('the chart and compose.yaml name this version', () => {
  const read = (path: string): unknown => parse(readFileSync(join(root, path), 'utf8'), { merge: true })
  const { version } = read('package.json') as { readonly version: string }
  expect(read('deploy/helm/skein/Chart.yaml')).toMatchObject({ version, appVersion: version })
  expect(read('compose.yaml')).toMatchObject({ services: { 'node-1': { image: `skein:${version}` } } })
})

describe.skipIf(spawnSync('helm', ['version']).status !== 0)('the Helm chart, if helm is installed', () => {
  test('helm lint passes with the defaults, and with every part enabled', () => {
    for (const values of [[], everything, [...everything, https]])
      expect(helm(['lint', '--strict'], values)).toContain('0 chart(s) failed')
    const kinds = render(...everything).map(({ kind }) => kind)
    expect(kinds).toEqual(
      expect.arrayContaining(['PodDisruptionBudget', 'NetworkPolicy', 'ServiceMonitor', 'Deployment']),
    )
  })

  function configOf({ env }: Container): ResolvedConfig {
    const environment = Object.fromEntries(
      env.map(({ name, value = 'skein-0' }) => [name, value.replaceAll('$(SKEIN_NAME)', 'skein-0')]),
    )
    // A pod without the zone label gets an empty variable.
    environment['SKEIN_ZONE'] = ''
    return resolveConfig({
      environment,
      readKeyFile: () => ({ text: secretOf()['join.token'] ?? '', isPrivate: true }),
    })
  }

  test('the variables of a node are a valid configuration, with the volume where the image expects it', () => {
    const [container] = manifestOf('StatefulSet').spec.template.spec.containers
    const { config, errors, warnings } = configOf(container)
    expect(errors).toEqual([])
    expect(warnings.map(({ message }) => message)).toEqual([expect.stringContaining('tokens travel in the clear')])
    expect(config.httpNames).toEqual(expect.arrayContaining(['skein', 'skein-0.skein-peers.default.svc']))
    expect(container.volumeMounts).toContainEqual({ name: 'data', mountPath: '/data' })
  })

  test('with a certificate, the nodes serve HTTPS and the probes use it', () => {
    const { containers, volumes } = manifestOf('StatefulSet', https).spec.template.spec
    const [{ volumeMounts, startupProbe, livenessProbe, readinessProbe }] = containers
    expect(configOf(containers[0])).toMatchObject({
      config: { httpCert: '/etc/skein/tls/tls.crt', httpKey: '/etc/skein/tls/tls.key' },
      errors: [],
      warnings: [],
    })
    // Kubernetes would not update a mount with a `subPath` when the certificate is renewed.
    expect(volumeMounts).toContainEqual({ name: 'tls', mountPath: '/etc/skein/tls', readOnly: true })
    expect(volumes).toContainEqual({
      name: 'tls',
      secret: expect.objectContaining({ secretName: 'certificate' }) as object,
    })
    for (const probe of [startupProbe, livenessProbe, readinessProbe]) expect(probe?.httpGet.scheme).toBe('HTTPS')
  })

  test('Prometheus and the example client verify the certificate, and get no private key', () => {
    const endpointOf = (...values: string[]) => manifestOf('ServiceMonitor', ...everything, ...values).spec.endpoints[0]
    expect(endpointOf()).not.toHaveProperty('scheme')
    expect(endpointOf(https)).toMatchObject({
      scheme: 'https',
      tlsConfig: { serverName: 'skein.default.svc', ca: { secret: { name: 'certificate', key: 'ca.crt' } } },
    })
    const replaced = endpointOf(https, 'serviceMonitor.tlsConfig.serverName=skein.example')
    expect(replaced.tlsConfig).toEqual({ serverName: 'skein.example' })

    const { containers, volumes } = manifestOf('Deployment', 'examples.client.replicas=1', https).spec.template.spec
    expect(containers[0].env).toContainEqual({ name: 'SKEIN_NODE', value: 'https://skein.default.svc:7401' })
    const items = [{ key: 'ca.crt', path: 'ca.crt' }]
    expect(volumes).toContainEqual({ name: 'ca', secret: { secretName: 'certificate', items } })
  })

  test('the nodes run the command of the image, unless they are to serve managed agents', () => {
    const containerOf = (...values: string[]): Container =>
      manifestOf('StatefulSet', ...values).spec.template.spec.containers[0]
    expect(containerOf()).not.toHaveProperty('command')
    expect(containerOf('managedAgents=true')).toHaveProperty('command', ['skein-agents', 'up', '--json'])
  })

  test('the probes use routes that require no token', () => {
    const [{ startupProbe, livenessProbe, readinessProbe }] = manifestOf('StatefulSet').spec.template.spec.containers
    for (const probe of [startupProbe, livenessProbe, readinessProbe]) {
      const url = new URL(probe?.httpGet.path ?? '', 'http://localhost')
      const route = routes.find(({ http, open }) => open === true && http === `GET ${url.pathname}`)
      expect(route, url.pathname).toBeDefined()
      expect(Object.keys(route?.parameters['properties'] ?? {})).toEqual(
        expect.arrayContaining([...url.searchParams.keys()]),
      )
    }
  })

  /** The keys of all generated Secrets. */
  function secretOf(...values: Values[]): Record<string, string> {
    const secrets = render(...values).filter(({ kind }) => kind === 'Secret')
    return Object.fromEntries(
      secrets.flatMap(({ data }) => Object.entries(data)).map(([key, value]) => [key, atob(value)]),
    )
  }

  /** Reads the generated token file as a node does, which throws if it is invalid. */
  async function tokensIn(secret: Record<string, string>): Promise<ProvisionedTokens> {
    await using folder = await temporaryDir()
    await writeFile(join(folder.dir, 'tokens'), secret['tokens'] ?? '')
    return new ProvisionedTokens(join(folder.dir, 'tokens'))
  }

  test('the default token works only on the tasks named like its agent', async () => {
    const secret = secretOf()
    const { grants = [] } = (await tokensIn(secret)).find(secret['agent.token'] ?? '')?.caller ?? {}
    const prefixes = grants.filter(({ permissions }) => permissions.includes('work')).map(({ prefix }) => prefix)
    expect(prefixes).toEqual(['.skein/task/agent/', '.skein/task/agent:'])
  })

  test('every installation gets its own valid join token and agent tokens', async () => {
    const secret = secretOf('tokens.bot={read,write:tasks/t-}', 'tokens.prometheus=null')
    const other = secretOf()
    expect(Object.keys(secret)).toEqual(['agent.token', 'bot.token', 'tokens', 'join.token'])
    expect(parseJoinToken(secret['join.token'] ?? '')).not.toEqual(parseJoinToken(other['join.token'] ?? ''))
    const tokens = await tokensIn(secret)
    expect(tokens.find(other['agent.token'] ?? '')).toBeUndefined()
    expect(tokens.find(secret['bot.token'] ?? '')?.caller).toMatchObject({
      agent: 'bot',
      grants: [
        { space: '*', prefix: '', permissions: ['read'] },
        { space: 'tasks', prefix: 't-', permissions: ['write'] },
      ],
    })
    expect(manifestOf('Secret', 'existingSecret=mine')).toBeUndefined()
  })

  test('a new token has the present time, so that no earlier revocation covers it', async () => {
    const beforeMs = Date.now()
    const secret = secretOf()
    const { issuedMs } = (await tokensIn(secret)).find(secret['agent.token'] ?? '') ?? {}
    expect(issuedMs).toBeGreaterThanOrEqual(beforeMs)
    expect(issuedMs).toBeLessThanOrEqual(Date.now())
  })

  test('a token can have every permission, and an allowance', async () => {
    const grants = [...allPermissions, `${allPermissions.join()}:tasks`, 'allowance=16MiB']
    const secret = secretOf({ tokens: { bot: grants } })
    const { caller } = (await tokensIn(secret)).find(secret['bot.token'] ?? '') ?? {}
    expect(caller?.allowanceBytes).toBe(16 * 2 ** 20)
    expect(caller?.grants).toHaveLength(allPermissions.length + 1)
  })

  describe('the examples of the guides', () => {
    const guides = join(root, 'docs/guide')
    const chartKeys = Object.keys(parse(readFileSync(join(chart, 'values.yaml'), 'utf8')) as object)
    const pages = readdirSync(guides)
      .filter((name) => name.endsWith('.md'))
      .map((name) => ({ name, text: readFileSync(join(guides, name), 'utf8') }))
    const blocks = pages.flatMap(({ name, text }) =>
      Array.from(text.matchAll(/^```ya?ml\n(.*?)^```$/gms), ([, yaml = '']) => ({ name, yaml })),
    )
    const isForPods = ({ yaml }: { readonly yaml: string }): boolean => /^(?:apiVersion|env):/m.test(yaml)
    /** Other guides also show the manifests of managed agents, which have other keys. */
    const isValues = (block: (typeof blocks)[number]): boolean =>
      !isForPods(block) &&
      (block.name === 'kubernetes.md' || chartKeys.some((key) => new RegExp(`^${key}:`, 'm').test(block.yaml)))
    const valuesFiles = blocks.filter(isValues).map(({ yaml }) => parse(yaml) as object)

    test('each values file and each --set renders, with a token file that a node accepts', async () => {
      const settings = pages.flatMap(({ text }) => text.match(/(?<=--set )[^\s`]+/g) ?? [])
      expect(Math.min(valuesFiles.length, settings.length)).toBeGreaterThan(0)
      for (const values of [...valuesFiles, ...settings]) await tokensIn(secretOf(values))
    })

    test('each pod names only keys of Secrets that the chart generates from those values, and this image', () => {
      const generated = valuesFiles
        .flatMap((values) => render(values))
        .filter(({ kind }) => kind === 'Secret')
        .flatMap(({ metadata, data }) => Object.keys(data).map((key) => ({ name: metadata.name, key })))
      const { appVersion } = parse(readFileSync(join(chart, 'Chart.yaml'), 'utf8')) as { readonly appVersion: string }
      const documents = blocks.filter(isForPods).flatMap(({ yaml }) => parseAllDocuments(yaml))
      expect(documents.length).toBeGreaterThan(0)
      for (const document of documents) {
        expect(document.errors).toEqual([])
        document.toJS({
          reviver(key, value) {
            if (key === 'secretKeyRef') expect(generated).toContainEqual(value)
            if (key === 'image') expect(value).toBe(`registry.example/skein:${appVersion}`)
            return value
          },
        })
      }
    })
  })

  test('a node cannot exceed the limit of its temporary directory, for which the kubelet would evict it', () => {
    const { volumes } = manifestOf('StatefulSet').spec.template.spec
    expect(volumes).toContainEqual({ name: 'tmp', emptyDir: { sizeLimit: '64Mi', medium: 'Memory' } })
  })

  test('the join token is in no revision, so that a rollback cannot restore an old one', () => {
    expect(helm(['template', 'skein'], [])).toMatch(/^  join\.token:/m)
    expect(helm(['template', 'skein', '--no-hooks'], [])).not.toMatch(/^  join\.token:/m)
  })

  test('scaling and changing tokens restart no pod, but changing a setting does', () => {
    const podOf = (...values: string[]): unknown => manifestOf('StatefulSet', ...values).spec.template
    expect(podOf('replicas=5', 'tokens.bot={read}')).toEqual(podOf())
    expect(podOf('settings.retentionMs=2d')).not.toEqual(podOf())
  })

  test('the nodes read the public keys for signed tokens from the mounted ConfigMap', () => {
    const keys = '-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n'
    const podOf = (value: string) => manifestOf('StatefulSet', `jwtKeys=${value}`).spec.template
    const [{ env, volumeMounts }] = podOf(keys).spec.containers
    const directory = volumeMounts.find(({ name }) => name === 'config')?.mountPath ?? ''
    expect(env).toContainEqual({ name: 'SKEIN_JWT_KEYS', value: `${directory}/jwt-keys` })
    expect(manifestOf('ConfigMap', `jwtKeys=${keys}`).data['jwt-keys']).toBe(keys)
    expect(podOf(keys + keys), 'adding a key restarts no pod').toEqual(podOf(keys))
    expect(() => podOf(keys.replaceAll('PUBLIC', 'PRIVATE'))).toThrow("values don't meet the specifications")
  })

  test('an empty list of HTTP sources admits no pod', () => {
    const { ingress } = manifestOf('NetworkPolicy', 'networkPolicy.httpFrom=null').spec
    expect(ingress.flatMap(({ ports }) => ports)).toEqual([{ port: 7400 }])
  })

  test.each([
    'replica=5',
    'replicas=-1',
    'tokens.bot={wrte}',
    'tokens.bot={allowance=16MiB}',
    'tokens.bot={read,allowance=16MB}',
    // This would revive a revoked token.
    'tokens.bot={read,issued=2026-01-31T12:00:00Z}',
    'settings.joinToken=x',
    'spread.zones=always',
    'tls.enabled=true',
  ])('the schema rejects %s', (value) => expect(() => render(value)).toThrow("values don't meet the specifications"))
})
