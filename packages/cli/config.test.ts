import { expect, test } from 'vitest'
import { variableOf, flagOf, parseKeyFile, resolveConfig, settingNames, settings, showSetting } from './config.ts'
import { matchesSpacePattern } from '../../src/node/fleet/membership/space-patterns.ts'
import { newJoinToken } from '../../src/node/security/join-token.ts'

const key = newJoinToken()

test('the defaults are valid, and give no warning', () => {
  const { errors, warnings, sources } = resolveConfig({})
  expect([...errors, ...warnings]).toEqual([])
  expect(new Set(Object.values(sources))).toEqual(new Set(['default']))
})

test('every setting is shown in a form that can be used as input', () => {
  const file = {
    dir: 'd',
    listen: '[::1]:7',
    http: 'none',
    httpNames: ['a.internal', 'b.internal'],
    httpOrigins: 'https://ops.example',
    httpRate: '500',
    jwtKeys: 'issuer.key.pub',
    jwtAudience: 'prod',
    join: ['ws://h:1', 'dns:skein.default.svc:7400', '/ip4/10.0.0.1/tcp/4001'],
    advertise: 'wss://me:7',
    zone: 'z',
    spaces: ['tasks', 'memory-*'],
    durability: 'os',
    retentionMs: '36h',
    retentionBytes: '10MiB',
    cacheBytes: '1500kB',
    log: 'warn,gossip=debug',
    transport: 'libp2p',
    conflictTargets: ['https://hooks.example', 'command:/usr/bin/page --now', 'log'],
    conflictResolvers: 'model=https://model.example:8443',
    conflictActions: ['refund back=command:/opt/refund'],
    conflictPrivate: 'on',
  }
  const once = resolveConfig({ file: { path: 'f', text: JSON.stringify(file) } })
  expect(once.errors).toEqual([])
  const shown = Object.fromEntries(Object.keys(file).map((name) => [name, showSetting(name as never, once.config)]))
  const again = resolveConfig({ file: { path: 'f', text: JSON.stringify(shown) } })
  expect(again.config).toEqual(once.config)
  expect(shown).toMatchObject({ retentionMs: '36h', retentionBytes: '10MiB', cacheBytes: '1500kB', http: 'none' })
  expect(once.config.conflictResolvers).toEqual([{ name: 'model', at: { url: 'https://model.example:8443' } }])
  expect(once.config.conflictTargets[1]).toEqual({ command: ['/usr/bin/page', '--now'] })
  expect(shown['join']).toBe('ws://h:1,dns:skein.default.svc:7400,/ip4/10.0.0.1/tcp/4001')
})

test('a flag overrides the environment, which overrides the file, which overrides the default', () => {
  const file = { path: 'skein.json', text: '{ "zone": "file", "retentionMs": "1h", "durability": "os" }' }
  const environment = { SKEIN_ZONE: 'environment', SKEIN_RETENTION_MS: '2h', SKEIN_CACHE_BYTES: '' }
  const { config, sources } = resolveConfig({ flags: { zone: ['flag'] }, environment, file })
  expect(config).toMatchObject({ zone: 'flag', retentionMs: 7_200_000, durability: 'os', cacheBytes: 32 * 2 ** 20 })
  expect(sources).toMatchObject({
    zone: '--zone',
    retentionMs: 'SKEIN_RETENTION_MS',
    durability: 'skein.json: durability',
    cacheBytes: 'default',
  })
})

test('a conflict target is a URL, a command or the log; unsigned webhooks cause a warning', () => {
  for (const wrong of ['ftp://x', 'command:page', 'hooks.example', 'command:', 'https://']) {
    expect(resolveConfig({ flags: { conflictTargets: [wrong] } }).errors, wrong).toHaveLength(1)
  }
  for (const wrong of ['https://model.example', '=https://x', 'model=log']) {
    expect(resolveConfig({ flags: { conflictResolvers: [wrong] } }).errors, wrong).toHaveLength(1)
  }
  const short = resolveConfig({ environment: { SKEIN_CONFLICT_SECRET: 'short' } })
  expect(short.errors).toMatchObject([{ setting: 'conflictSecret', message: 'must be at least 16 characters long' }])
  const flags = { conflictActions: ['undo=https://x.example'] }
  expect(resolveConfig({ flags }).warnings).toMatchObject([{ setting: 'conflictTargets' }])
  const environment = { SKEIN_CONFLICT_SECRET: 'sixteen characters' }
  expect(resolveConfig({ flags, environment }).warnings).toEqual([])
})

test.each([
  ['conflictTargets', 'http://127.0.0.1:9/x'],
  ['conflictTargets', 'http://[::1]/x'],
  ['conflictTargets', 'https://10.1.2.3'],
  ['conflictTargets', 'https://169.254.169.254/latest'],
  ['conflictResolvers', 'model=http://localhost:9'],
  ['conflictDetectors', 'nli=http://localhost:9'],
  ['conflictActions', 'undo=https://hooks.localhost.'],
] as const)('%s %s is an error without conflictPrivate', (setting, written) => {
  expect(resolveConfig({ flags: { [setting]: [written] } }).errors).toEqual([
    {
      setting,
      source: expect.any(String) as string,
      message: expect.stringContaining('--conflict-private on') as string,
    },
  ])
  expect(resolveConfig({ flags: { [setting]: [written], conflictPrivate: ['on'] } }).errors).toEqual([])
  expect(resolveConfig({ flags: { [setting]: [written.replace(/\/\/[^/]+/, '//hooks.example')] } }).errors).toEqual([])
})

test('a model without a URL runs locally, reserves the name nli, and warns of what weakens it', () => {
  const flags = { conflictModel: ['m'], embeddingsModel: ['e'] }
  expect(resolveConfig({ flags })).toMatchObject({ errors: [], warnings: [] })
  expect(resolveConfig({ flags: { conflictModel: ['m'] } })).toMatchObject({
    errors: [],
    warnings: [{ message: expect.stringContaining('without --embeddings-model') as unknown }],
  })
  const { errors, warnings } = resolveConfig({ flags: { ...flags, conflictDetectors: ['nli=https://nli.example'] } })
  expect(errors).toMatchObject([{ setting: 'conflictDetectors' }])
  expect(warnings.map(({ message }) => message).join()).toContain('memories go to the first of conflictDetectors')
  expect(resolveConfig({ flags: { ...flags, conflictModelTokens: ['1000'] } }).errors).toMatchObject([
    { message: 'conflictModelUrl must be set as well' },
  ])
})

test('a chat model requires its URL and a spending limit, and reserves the name chat', () => {
  const flags = { conflictModel: ['m'], conflictModelUrl: ['https://api.example/v1'] }
  expect(resolveConfig({ flags }).errors).toMatchObject([{ message: 'conflictModelTokens must be set as well' }])
  const complete = { ...flags, conflictModelTokens: ['1000'] }
  expect(resolveConfig({ flags: complete }).errors).toEqual([])
  const { errors } = resolveConfig({ flags: { ...complete, conflictDetectors: ['chat=https://nli.example'] } })
  expect(errors).toMatchObject([{ setting: 'conflictDetectors' }])
})

test('only the host of a webhook is shown, and nothing of an invalid one', () => {
  const flags = {
    conflictTargets: ['https://hooks.example/services/T0/secret'],
    conflictActions: ['undo=https://user:secret@pay.example/x=1?key=secret'],
  }
  const { config } = resolveConfig({ flags })
  expect(config.conflictActions).toMatchObject([{ name: 'undo', at: { url: flags.conflictActions[0]?.slice(5) } }])
  expect(showSetting('conflictTargets', config)).toBe('https://hooks.example/…')
  expect(showSetting('conflictActions', config)).toBe('undo=https://pay.example/…')
  const wrong = resolveConfig({ flags: { conflictTargets: ['hooks.example/secret'], conflictActions: ['secret'] } })
  expect(wrong.errors).toHaveLength(2)
  expect(JSON.stringify(wrong.errors)).not.toContain('secret')
})

test('[AR8] an arbiter is shown without its password, which must not be passed in a flag', () => {
  const arbiter = 'postgres://skein:secret@db/skein'
  const { config, errors } = resolveConfig({ environment: { SKEIN_ARBITER: arbiter } })
  expect(errors).toEqual([])
  expect(showSetting('arbiter', config)).toBe('postgres://skein@db/skein')
  for (const flags of [{ arbiter: [arbiter] }, { arbiter: ['postgres//skein:secret@db'] }]) {
    const [error] = resolveConfig({ flags }).errors
    expect(error).toMatchObject({ setting: 'arbiter', source: '--arbiter' })
    expect(error?.message).not.toContain('secret')
  }
})

test('a repeated flag is equivalent to a comma-separated list', () => {
  const repeated = resolveConfig({ flags: { join: ['a:1', 'b:2,c:3'] } }).config.join
  expect(repeated).toEqual(resolveConfig({ environment: { SKEIN_JOIN: 'a:1, b:2,c:3' } }).config.join)
  expect(repeated.length).toBe(3)
  // A value that is already a list is not split.
  const text = '{ "spaces": ["orders, eu", "tasks"] }'
  expect(resolveConfig({ file: { path: 'f', text } }).config.spaces).toEqual(['orders, eu', 'tasks'])
})

test('the file may contain comments, a trailing comma, and strings that look like comments', () => {
  const text = '// where it stands\n{\n  "zone": "a//b", /* not\n over */ "dir": "x\\"//y",\n}\n'
  const { config, errors } = resolveConfig({ file: { path: 'f', text } })
  expect(errors).toEqual([])
  expect(config).toMatchObject({ zone: 'a//b', dir: 'x"//y' })
})

const wrongFiles: readonly [title: string, text: string, finding: RegExp][] = [
  [
    'a file that is not JSON, with the line of the error',
    '{\n  "zone": "a",\n  "dir" "b"\n}',
    /invalid JSON: colon expected, line 3, column 9/,
  ],
  ['a list', '[]', /must contain one object/],
  ['an unknown key', '{ "retentionMS": 1 }', /unknown setting retentionMS\. Did you mean retentionMs\?/],
  ['a wrong type', '{ "retentionMs": true }', /must be a number, or a string such as 24h, not true/],
  ['an unknown unit', '{ "retentionMs": "3 fortnights" }', /unknown unit fortnights: must be one of ms, s, m, h, d/],
  ['a negative number', '{ "cacheBytes": -1 }', /must be a non-negative integer, not -1/],
  ['an unknown choice', '{ "durability": "dsik" }', /dsik is not one of memory, os, disk\. Did you mean disk\?/],
  ['an invalid address', '{ "listen": "7400" }', /7400 is not HOST:PORT/],
  ['an invalid port', '{ "listen": "127.0.0.1:70000" }', /must be at most 65535/],
  ['an unsupported scheme', '{ "join": ["http://a:1"] }', /unsupported scheme http:\/\//],
  ['a seed with port 0', '{ "join": "a:0" }', /must have a host and a port/],
  ['an unknown log component', '{ "log": "info,gosip=debug" }', /gosip is not one of.*Did you mean gossip\?/],
  ['a short key', '{ "joinToken": "secret" }', /invalid join token: it must start with skj1_/],
  ['a host name with a port', '{ "httpNames": "host-a:7401" }', /host-a:7401 is not a bare host name/],
  [
    'an origin without a scheme',
    '{ "httpOrigins": "ops.example:443" }',
    /is not an origin, such as https:\/\/ops\.example/,
  ],
  ['a rate of zero', '{ "httpRate": 0 }', /must be a positive integer, not 0/],
  [
    'an origin with a path',
    '{ "httpOrigins": "https://ops.example/board" }',
    /is not an origin, such as https:\/\/ops\.example/,
  ],
  ['a wildcard in the middle', '{ "spaces": "a*b" }', /\* is allowed only at the end/],
]

test.each(wrongFiles)('%s is reported', (_, text, finding) => {
  const { errors } = resolveConfig({ file: { path: 'skein.json', text } })
  expect(errors.map(({ source, message }) => `${source}: ${message}`).join('\n')).toMatch(finding)
  expect(errors[0]?.source).toMatch(/^skein\.json/)
})

test('names and origins are normalised to the form that requests use', () => {
  const httpOrigins = ['https://Ops.example:443/', 'http://[::1]:80', 'chrome-extension://abc']
  const { config, errors } = resolveConfig({ flags: { httpNames: ['host-a,[fd00::1]'], httpOrigins } })
  expect(errors).toEqual([])
  expect(config.httpNames).toEqual(['host-a', 'fd00::1'])
  expect(config.httpOrigins).toEqual(['https://ops.example', 'http://[::1]', 'chrome-extension://abc'])
})

test('all errors are reported at once', () => {
  const environment = { SKEIN_RETENTION_MS: 'soon', SKEIN_DURABILITY: 'never' }
  const { errors } = resolveConfig({ flags: { listen: ['here'] }, environment })
  expect(errors.map(({ setting, source }) => [setting, source])).toEqual([
    ['listen', '--listen'],
    ['durability', 'SKEIN_DURABILITY'],
    ['retentionMs', 'SKEIN_RETENTION_MS'],
  ])
})

const unsafe: readonly [title: string, settings: Record<string, string>, finding: RegExp][] = [
  ['a public peer port without a key', { listen: '0.0.0.0:7400' }, /without a join token any of them could join/],
  ['a public libp2p port without a key', { libp2pListen: '/ip4/0.0.0.0/tcp/1' }, /which requires a join token/],
  ['discovery without a key', { libp2pDiscover: 'on' }, /which requires a join token/],
  ['an invalid libp2p address', { libp2pListen: 'ws://127.0.0.1:1' }, /is not a multiaddress/],
  ['a certificate without its key', { httpCert: 'c' }, /also requires --http-key/],
  ['a key without its certificate', { httpKey: 'k' }, /also requires --http-cert/],
  ['public HTTP without tokens', { http: ':7401', httpAuth: 'none' }, /requires tokens/],
  ['one port for peers and HTTP', { listen: '127.0.0.1:7401' }, /choose another port/],
]

test.each(unsafe)('%s is rejected', (_, wrong, finding) => {
  const { errors } = resolveConfig({ file: { path: 'f', text: JSON.stringify(wrong) } })
  expect(errors.map(({ message }) => message).join('\n')).toMatch(finding)
})

test.each([
  [{ httpCert: 'c', httpKey: 'k', http: 'none' }, { http: '127.0.0.1:7401' }],
  [{ jwtAudience: 'prod' }, { jwtKeys: 'issuer.key.pub' }],
  [{ arbiterKeyFile: 'k' }, { arbiter: 'postgres://skein@db/locks' }],
  [{ consoleUrl: 'https://skein.example/' }, { conflictTargets: 'log' }],
  [{ conflictSecret: 's'.repeat(16) }, { conflictTargets: 'https://hooks.example' }],
])('%j is reported as having no effect without %j', (settings, prerequisite) => {
  const unusedIn = (file: object): unknown[] =>
    resolveConfig({ file: { path: 'f', text: JSON.stringify(file) } })
      .warnings.filter(({ message }) => message.startsWith('has no effect'))
      .map(({ setting }) => setting)
  expect(unusedIn(settings)).toEqual(Object.keys(settings).slice(0, 1))
  expect(unusedIn({ ...settings, ...prerequisite })).toEqual([])
})

test('a node may listen on all interfaces if it has a join token and an address to advertise', () => {
  const text = JSON.stringify({ listen: '0.0.0.0:7400', joinToken: key, advertise: 'host-a:7400' })
  const { config, errors, warnings } = resolveConfig({ file: { path: 'f', text } })
  expect([...errors, ...warnings]).toEqual([])
  expect(config.advertise).toBe('host-a:7400')
})

test('an advertised address gives a warning if the node does not listen there', () => {
  const warningCount = (file: object): number =>
    resolveConfig({ file: { path: 'f', text: JSON.stringify(file) } }).warnings.length
  const [ws, libp2p] = ['ws://localhost:7', '/ip4/127.0.0.1/tcp/7']
  expect(
    [{ advertise: libp2p }, { advertise: ws, transport: 'libp2p' }, { advertise: ws, listen: 'none' }].map(
      warningCount,
    ),
  ).toEqual([1, 1, 1])
  expect(
    [
      { advertise: ws },
      { advertise: libp2p, libp2pListen: libp2p },
      { advertise: 'localhost:7', transport: 'libp2p' },
    ].map(warningCount),
  ).toEqual([0, 0, 0])
})

test('libp2p needs no join token if all addresses are on this host', () => {
  const text = JSON.stringify({
    libp2pListen: ['/ip4/127.0.0.1/tcp/1', '/ip6/::1/tcp/1'],
    join: '/dns/localhost/tcp/2',
  })
  const { errors, warnings } = resolveConfig({ file: { path: 'f', text } })
  expect([...errors, ...warnings]).toEqual([])
})

const risky: readonly [title: string, settings: Record<string, string>, finding: RegExp][] = [
  ['an address that no peer can dial', { listen: '0.0.0.0:7400', joinToken: key }, /no peer will dial it/],
  ['public HTTP without TLS', { http: ':7401' }, /tokens travel in the clear/],
  ['a node that joins itself', { join: '127.0.0.1:7400' }, /is this node's own address/],
  ['a remote seed without a key', { join: '10.0.0.7:7400' }, /dials only loopback addresses/],
  ['memory durability', { durability: 'memory' }, /a crash may lose them/],
]

test.each(risky)('%s causes a warning', (_, settingsOfFile, finding) => {
  const { errors, warnings } = resolveConfig({ file: { path: 'f', text: JSON.stringify(settingsOfFile) } })
  expect(errors).toEqual([])
  expect(warnings.map(({ message }) => message).join('\n')).toMatch(finding)
})

test('unknown SKEIN_ variables cause a warning, except those of Kubernetes and of the command line', () => {
  const environment = {
    SKEIN_RETENTOIN_MS: '1',
    SKEIN_PORT: 'tcp://10.0.0.1:7400',
    SKEIN_PORT_7400_TCP_ADDR: '10.0.0.1',
    SKEIN_SERVICE_HOST: '10.0.0.1',
    SKEIN_SERVICE_PORT_PEERS: '7400',
    SKEIN_NODE: 'http://x',
    SKEINS: '1',
  }
  const { errors, warnings } = resolveConfig({ environment })
  expect(errors).toEqual([])
  expect(warnings.map(({ source, message }) => `${source}: ${message}`)).toEqual([
    'SKEIN_RETENTOIN_MS: unknown setting SKEIN_RETENTOIN_MS. Did you mean SKEIN_RETENTION_MS?',
  ])
})

test('a key file contains one key', () => {
  const flags = { joinTokenFile: ['join.token'] }
  const text = `# fleet\n${key}\n`
  const found = resolveConfig({ flags, readKeyFile: () => ({ text, isPrivate: true }) })
  expect(found.config).toMatchObject({ joinToken: key })
  expect(found.sources.joinToken).toBe('join.token')
  expect([...found.errors, ...found.warnings]).toEqual([])
  expect(() => parseKeyFile(text + newJoinToken())).toThrow('only one key')
  const open = resolveConfig({ flags, readKeyFile: () => ({ text, isPrivate: false }) })
  expect(open.warnings.map(({ message }) => message)).toEqual(['other users can read join.token: chmod 600 it'])
  const empty = resolveConfig({ flags, readKeyFile: () => ({ text: '\n', isPrivate: true }) })
  expect(empty.errors[0]?.message).toMatch(/contains no token/)
  const twice = resolveConfig({
    flags,
    environment: { SKEIN_JOIN_TOKEN: key },
    readKeyFile: () => ({ text, isPrivate: true }),
  })
  expect(twice.errors[0]?.message).toMatch(/already set by SKEIN_JOIN_TOKEN/)
})

test('secrets have no flag and are never shown', () => {
  const { config } = resolveConfig({ environment: { SKEIN_JOIN_TOKEN: key } })
  for (const name of settingNames) {
    if ('secret' in settings[name]) expect(flagOf(name)).toBeUndefined()
    expect(showSetting(name, config)).not.toContain(key)
  }
  expect(showSetting('joinToken', config)).toBe('(set)')
  expect(showSetting('joinToken', resolveConfig({}).config)).toBe('')
})

test('the flag and the variable of a setting are derived from its name', () => {
  expect(flagOf('retentionMs')).toBe('retention-ms')
  expect(variableOf('joinTokenFile')).toBe('SKEIN_JOIN_TOKEN_FILE')
})

test('the spaces that a node replicates are selected by name and by prefix', () => {
  expect(matchesSpacePattern(['*'], 'anything')).toBe(true)
  expect(matchesSpacePattern(['tasks', 'memory-*'], 'memory-7')).toBe(true)
  expect(matchesSpacePattern(['tasks', 'memory-*'], 'tasks-2')).toBe(false)
})
