import { expect, test } from 'vitest'
import { variableOf, flagOf, keysIn, resolveConfig, settingNames, settings, showSetting } from './config.ts'
import { matchesSpacePattern } from '../../src/node/node-config.ts'
import { newFleetKey } from '../../src/node/security/fleet-key.ts'

const key = newFleetKey()

test('the defaults are valid, and give no warning', () => {
  const { mistakes, warnings, sources } = resolveConfig({})
  expect([...mistakes, ...warnings]).toEqual([])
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
    join: ['ws://h:1', 'dns:skein.default.svc:7400', '/ip4/10.0.0.1/tcp/4001'],
    advertise: 'wss://me:7',
    tlsCert: 'c',
    tlsKey: 'k',
    tlsCa: 'a',
    tlsMutual: 'on',
    zone: 'z',
    spaces: ['tasks', 'memory-*'],
    durability: 'os',
    keepMs: '36h',
    keepBytes: '10MiB',
    cacheBytes: '1500kB',
    log: 'warn,gossip=debug',
    transport: 'libp2p',
    conflictTargets: ['https://hooks.example', 'command:/usr/bin/page --now', 'log'],
    conflictResolvers: 'model=https://model.example:8443',
    conflictActions: ['refund back=command:/opt/refund'],
    conflictPrivate: 'on',
  }
  const once = resolveConfig({ file: { path: 'f', text: JSON.stringify(file) } })
  expect(once.mistakes).toEqual([])
  const shown = Object.fromEntries(Object.keys(file).map((name) => [name, showSetting(name as never, once.config)]))
  const again = resolveConfig({ file: { path: 'f', text: JSON.stringify(shown) } })
  expect(again.config).toEqual(once.config)
  expect(shown).toMatchObject({ keepMs: '36h', keepBytes: '10MiB', cacheBytes: '1500kB', http: 'none' })
  expect(once.config.conflictResolvers).toEqual([{ name: 'model', at: { url: 'https://model.example:8443' } }])
  expect(once.config.conflictTargets[1]).toEqual({ command: ['/usr/bin/page', '--now'] })
  expect(shown['join']).toBe('ws://h:1,dns:skein.default.svc:7400,/ip4/10.0.0.1/tcp/4001')
})

test('a flag overrides the environment, which overrides the file, which overrides the default', () => {
  const file = { path: 'skein.json', text: '{ "zone": "file", "keepMs": "1h", "durability": "os" }' }
  const environment = { SKEIN_ZONE: 'environment', SKEIN_KEEP_MS: '2h', SKEIN_CACHE_BYTES: '' }
  const { config, sources } = resolveConfig({ flags: { zone: ['flag'] }, environment, file })
  expect(config).toMatchObject({ zone: 'flag', keepMs: 7_200_000, durability: 'os', cacheBytes: 32 * 2 ** 20 })
  expect(sources).toMatchObject({
    zone: '--zone',
    keepMs: 'SKEIN_KEEP_MS',
    durability: 'skein.json: durability',
    cacheBytes: 'default',
  })
})

test('a conflict target is an address, a program or the log; unsigned webhooks cause a warning', () => {
  for (const wrong of ['ftp://x', 'command:page', 'hooks.example', 'command:', 'https://']) {
    expect(resolveConfig({ flags: { conflictTargets: [wrong] } }).mistakes, wrong).toHaveLength(1)
  }
  for (const wrong of ['https://model.example', '=https://x', 'model=log']) {
    expect(resolveConfig({ flags: { conflictResolvers: [wrong] } }).mistakes, wrong).toHaveLength(1)
  }
  const short = resolveConfig({ environment: { SKEIN_CONFLICT_SECRET: 'short' } })
  expect(short.mistakes).toMatchObject([{ setting: 'conflictSecret', what: 'it is shorter than 16 characters' }])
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
] as const)('%s %s is a mistake without conflictPrivate', (setting, written) => {
  expect(resolveConfig({ flags: { [setting]: [written] } }).mistakes).toEqual([
    { setting, source: expect.any(String) as string, what: expect.stringContaining('--conflict-private on') as string },
  ])
  expect(resolveConfig({ flags: { [setting]: [written], conflictPrivate: ['on'] } }).mistakes).toEqual([])
  expect(resolveConfig({ flags: { [setting]: [written.replace(/\/\/[^/]+/, '//hooks.example')] } }).mistakes).toEqual(
    [],
  )
})

test('a model needs its URL and a spending limit, and takes the name chat', () => {
  const flags = { conflictModel: ['m'], conflictModelUrl: ['https://api.example/v1'] }
  expect(resolveConfig({ flags }).mistakes).toMatchObject([{ what: 'conflictModelTokens must be set as well' }])
  const complete = { ...flags, conflictModelTokens: ['1000'] }
  expect(resolveConfig({ flags: complete }).mistakes).toEqual([])
  const { mistakes } = resolveConfig({ flags: { ...complete, conflictDetectors: ['chat=https://nli.example'] } })
  expect(mistakes).toMatchObject([{ setting: 'conflictDetectors' }])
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
  expect(wrong.mistakes).toHaveLength(2)
  expect(JSON.stringify(wrong.mistakes)).not.toContain('secret')
})

test('[AR8] an arbiter is shown without its password, which no flag may hold', () => {
  const arbiter = 'postgres://skein:secret@db/skein'
  const { config, mistakes } = resolveConfig({ environment: { SKEIN_ARBITER: arbiter } })
  expect(mistakes).toEqual([])
  expect(showSetting('arbiter', config)).toBe('postgres://skein@db/skein')
  for (const flags of [{ arbiter: [arbiter] }, { arbiter: ['postgres//skein:secret@db'] }]) {
    const [mistake] = resolveConfig({ flags }).mistakes
    expect(mistake).toMatchObject({ setting: 'arbiter', source: '--arbiter' })
    expect(mistake?.what).not.toContain('secret')
  }
})

test('a repeated flag and a list with commas are the same', () => {
  const repeated = resolveConfig({ flags: { join: ['a:1', 'b:2,c:3'] } }).config.join
  expect(repeated).toEqual(resolveConfig({ environment: { SKEIN_JOIN: 'a:1, b:2,c:3' } }).config.join)
  expect(repeated.length).toBe(3)
  // A value that is a list already is taken as it is.
  const text = '{ "spaces": ["orders, eu", "tasks"] }'
  expect(resolveConfig({ file: { path: 'f', text } }).config.spaces).toEqual(['orders, eu', 'tasks'])
})

test('the file may contain comments, and strings that look like comments', () => {
  const text = '// where it stands\n{\n  "zone": "a//b", /* not\n over */ "dir": "x\\"//y"\n}\n'
  const { config, mistakes } = resolveConfig({ file: { path: 'f', text } })
  expect(mistakes).toEqual([])
  expect(config).toMatchObject({ zone: 'a//b', dir: 'x"//y' })
})

const wrongFiles: readonly [title: string, text: string, finding: RegExp][] = [
  [
    'a file that is not JSON, with the line of the error',
    '{\n  "zone": "a",\n  "dir" "b"\n}',
    /not JSON.*line 3, column 9/,
  ],
  ['a list', '[]', /must hold one object/],
  [
    'a port for metrics, which is gone',
    '{ "metrics": "0.0.0.0:7403" }',
    /Prometheus reads \/metrics at --http, with the token/,
  ],
  ['an unknown key', '{ "keepMS": 1 }', /no setting is called keepMS\. Did you mean keepMs\?/],
  ['a wrong type', '{ "keepMs": true }', /must be a number, or a text such as 24h, not true/],
  ['a unit that is none', '{ "keepMs": "3 fortnights" }', /fortnights is no unit; there are ms, s, m, h, d/],
  ['a number below zero', '{ "cacheBytes": -1 }', /-1 is not a whole number from 0/],
  ['a choice that is none', '{ "durability": "dsik" }', /dsik is not one of memory, os, disk\. Did you mean disk\?/],
  ['no address', '{ "listen": "7400" }', /7400 is not HOST:PORT/],
  ['no port', '{ "listen": "127.0.0.1:70000" }', /they end at 65535/],
  ['a scheme that is not spoken', '{ "join": ["http://a:1"] }', /http:\/\/ is not spoken here/],
  ['nothing to dial', '{ "join": "a:0" }', /names no host and port/],
  ['a part of the log that is none', '{ "log": "info,gosip=debug" }', /gosip is not one of.*Did you mean gossip\?/],
  ['a short key', '{ "fleetKey": "secret" }', /this is no fleet key: it does not start with skf1_/],
  ['a name with its port', '{ "httpNames": "host-a:7401" }', /host-a:7401 is not a name alone/],
  ['an origin without its scheme', '{ "httpOrigins": "ops.example:443" }', /is not like https:\/\/ops\.example/],
  ['a rate of nothing', '{ "httpRate": 0 }', /0 is not a whole number from 1/],
  ['an origin with a path', '{ "httpOrigins": "https://ops.example/board" }', /is not like https:\/\/ops\.example/],
  ['a star in the middle', '{ "spaces": "a*b" }', /a star stands at the end only/],
]

test.each(wrongFiles)('%s is found', (_, text, finding) => {
  const { mistakes } = resolveConfig({ file: { path: 'skein.json', text } })
  expect(mistakes.map(({ source, what }) => `${source}: ${what}`).join('\n')).toMatch(finding)
  expect(mistakes[0]?.source).toMatch(/^skein\.json/)
})

test('names and origins are normalised to the form that requests use', () => {
  const httpOrigins = ['https://Ops.example:443/', 'http://[::1]:80', 'chrome-extension://abc']
  const { config, mistakes } = resolveConfig({ flags: { httpNames: ['host-a,[fd00::1]'], httpOrigins } })
  expect(mistakes).toEqual([])
  expect(config.httpNames).toEqual(['host-a', 'fd00::1'])
  expect(config.httpOrigins).toEqual(['https://ops.example', 'http://[::1]', 'chrome-extension://abc'])
})

test('all mistakes are found at once', () => {
  const environment = { SKEIN_KEEP_MS: 'soon', SKEIN_DURABILITY: 'never' }
  const { mistakes } = resolveConfig({ flags: { listen: ['here'] }, environment })
  expect(mistakes.map(({ setting, source }) => [setting, source])).toEqual([
    ['listen', '--listen'],
    ['durability', 'SKEIN_DURABILITY'],
    ['keepMs', 'SKEIN_KEEP_MS'],
  ])
})

const unsafe: readonly [title: string, settings: Record<string, string>, finding: RegExp][] = [
  ['peers from everywhere without a key', { listen: '0.0.0.0:7400' }, /without a fleet key everybody there could join/],
  ['libp2p from everywhere without a key', { libp2pListen: '/ip4/0.0.0.0/tcp/1' }, /that needs a fleet key/],
  ['being found without a key', { libp2pDiscover: 'on' }, /that needs a fleet key/],
  ['a libp2p address that is none', { libp2pListen: 'ws://127.0.0.1:1' }, /is not like/],
  ['a certificate without its key', { tlsCert: 'c' }, /needs --tls-key beside it/],
  ['a key without its certificate', { tlsKey: 'k' }, /needs --tls-cert beside it/],
  ['asking for certificates without TLS', { tlsMutual: 'on' }, /needs --tls-cert and --tls-key/],
  ['old keys alone', { oldFleetKeys: key }, /none in use/],
  ['one port for both', { listen: '127.0.0.1:7401' }, /take another port/],
]

test.each(unsafe)('%s is refused', (_, wrong, finding) => {
  const { mistakes } = resolveConfig({ file: { path: 'f', text: JSON.stringify(wrong) } })
  expect(mistakes.map(({ what }) => what).join('\n')).toMatch(finding)
})

test('a node may listen on all interfaces if it has a fleet key and an address to advertise', () => {
  const text = JSON.stringify({ listen: '0.0.0.0:7400', fleetKey: key, advertise: 'host-a:7400' })
  const { config, mistakes, warnings } = resolveConfig({ file: { path: 'f', text } })
  expect([...mistakes, ...warnings]).toEqual([])
  expect(config.advertise).toBe('host-a:7400')
})

test('an advertised address gives a warning if the node does not listen there', () => {
  const told = (file: object): number =>
    resolveConfig({ file: { path: 'f', text: JSON.stringify(file) } }).warnings.length
  const [ws, libp2p] = ['ws://localhost:7', '/ip4/127.0.0.1/tcp/7']
  expect(
    [{ advertise: libp2p }, { advertise: ws, transport: 'libp2p' }, { advertise: ws, listen: 'none' }].map(told),
  ).toEqual([1, 1, 1])
  expect(
    [
      { advertise: ws },
      { advertise: libp2p, libp2pListen: libp2p },
      { advertise: 'localhost:7', transport: 'libp2p' },
    ].map(told),
  ).toEqual([0, 0, 0])
})

test('libp2p needs no fleet key if all addresses are on this host', () => {
  const text = JSON.stringify({
    libp2pListen: ['/ip4/127.0.0.1/tcp/1', '/ip6/::1/tcp/1'],
    join: '/dns/localhost/tcp/2',
  })
  const { mistakes, warnings } = resolveConfig({ file: { path: 'f', text } })
  expect([...mistakes, ...warnings]).toEqual([])
})

const doubtful: readonly [title: string, settings: Record<string, string>, finding: RegExp][] = [
  ['an address that nobody can dial', { listen: '0.0.0.0:7400', fleetKey: key }, /nobody dials it/],
  ['HTTP from everywhere in the clear', { http: ':7401' }, /tokens travel in the clear/],
  ['joining oneself', { join: '127.0.0.1:7400' }, /is this node itself/],
  ['joining far hosts without a key', { join: '10.0.0.7:7400' }, /dials nobody beyond this host/],
  ['certificates of anybody', { tlsMutual: 'on', tlsCert: 'c', tlsKey: 'k' }, /set --tls-ca/],
  ['writes that no disk has', { durability: 'memory' }, /a crash may lose it/],
]

test.each(doubtful)('%s causes a warning', (_, settingsOfFile, finding) => {
  const { mistakes, warnings } = resolveConfig({ file: { path: 'f', text: JSON.stringify(settingsOfFile) } })
  expect(mistakes).toEqual([])
  expect(warnings.map(({ what }) => what).join('\n')).toMatch(finding)
})

test('unknown SKEIN_ variables cause a warning, except those of Kubernetes and of the command line', () => {
  const environment = {
    SKEIN_KEPE_MS: '1',
    SKEIN_PORT: 'tcp://10.0.0.1:7400',
    SKEIN_PORT_7400_TCP_ADDR: '10.0.0.1',
    SKEIN_SERVICE_HOST: '10.0.0.1',
    SKEIN_SERVICE_PORT_PEERS: '7400',
    SKEIN_NODE: 'http://x',
    SKEINS: '1',
  }
  const { mistakes, warnings } = resolveConfig({ environment })
  expect(mistakes).toEqual([])
  expect(warnings.map(({ source, what }) => `${source}: ${what}`)).toEqual([
    'SKEIN_KEPE_MS: no setting is called SKEIN_KEPE_MS. Did you mean SKEIN_KEEP_MS?',
  ])
})

test('a key file contains the key in use and the other keys that are accepted', () => {
  const flags = { fleetKeyFile: ['fleet.key'] }
  const other = newFleetKey()
  const text = `# fleet\n${key}\n\n${other}\n`
  const found = resolveConfig({ flags, readKeyFile: () => ({ text, isPrivate: true }) })
  expect(found.config).toMatchObject({ fleetKey: key, oldFleetKeys: [other] })
  expect(found.sources.fleetKey).toBe('fleet.key')
  expect([...found.mistakes, ...found.warnings]).toEqual([])
  expect(keysIn(text)).toEqual([key, other])
  const open = resolveConfig({ flags, readKeyFile: () => ({ text, isPrivate: false }) })
  expect(open.warnings.map(({ what }) => what)).toEqual(['others on this host can read fleet.key: chmod 600 it'])
  const empty = resolveConfig({ flags, readKeyFile: () => ({ text: '\n', isPrivate: true }) })
  expect(empty.mistakes[0]?.what).toMatch(/holds no key/)
  const twice = resolveConfig({
    flags,
    environment: { SKEIN_FLEET_KEY: key },
    readKeyFile: () => ({ text, isPrivate: true }),
  })
  expect(twice.mistakes[0]?.what).toMatch(/already, from SKEIN_FLEET_KEY/)
})

test('secrets have no flag and are never shown', () => {
  const { config } = resolveConfig({ environment: { SKEIN_FLEET_KEY: key, SKEIN_OLD_FLEET_KEYS: key } })
  for (const name of settingNames) {
    if ('secret' in settings[name]) expect(flagOf(name)).toBeUndefined()
    expect(showSetting(name, config)).not.toContain(key)
  }
  expect(showSetting('fleetKey', config)).toBe('(set)')
  expect(showSetting('fleetKey', resolveConfig({}).config)).toBe('')
})

test('the flag and the variable of a setting are derived from its name', () => {
  expect(flagOf('keepMs')).toBe('keep-ms')
  expect(variableOf('fleetKeyFile')).toBe('SKEIN_FLEET_KEY_FILE')
})

test('the spaces that a node holds are chosen by name and by prefix', () => {
  expect(matchesSpacePattern(['*'], 'anything')).toBe(true)
  expect(matchesSpacePattern(['tasks', 'memory-*'], 'memory-7')).toBe(true)
  expect(matchesSpacePattern(['tasks', 'memory-*'], 'tasks-2')).toBe(false)
})
