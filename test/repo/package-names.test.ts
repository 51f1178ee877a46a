/** `skein` is an unrelated package on npm and on PyPI, as is `skein-agents` on PyPI. Nothing may lead a user to them. */
import { spawnSync } from 'node:child_process'
import { describe, expect, test } from 'vitest'
import { renamed } from '../../scripts/release/names.ts'
import { manifest } from '../../scripts/release/npm.ts'
import { read, root, tracked } from './files.ts'

const foreignNames = ['skein', 'skein-agents']

/** A name that a registry resolves. A path, a longer name, and an alias of another package are none. */
const name = String.raw`['"]?(?:${foreignNames.join('|')})(?![\w/:-]|\.\w|@(?:npm|file):)`
const installer = String.raw`(?:npm|pnpm|yarn|bun|deno|pip3?|pipx|uv|uv tool|poetry|pdm|conda) (?:install|i|add)`
/** These download a command that is not installed, and without a terminal they do not ask first. */
const runner = String.raw`(?:npx|pnpx|bunx|uvx|npm (?:exec|x)|(?:pnpm|yarn) dlx|pipx run|uv tool run)`
const fetchesForeignPackage = new RegExp(
  [
    String.raw`\b${installer}(?: +[^\s\x60&|;#]+)*? +${name}`,
    // The separators include those of an MCP configuration. A name that is interpolated may be ours.
    String.raw`\b${runner}(?:[\s'",:=[]|args|-[\w-]*(?![\w-]))+(?:${name}|\$\{)`,
    String.raw`(?:\bnpm:|npmjs\.com/package/|pypi\.org/project/|esm\.sh/|unpkg\.com/)(?:${name}|skein/)`,
    String.raw`[dD]ependencies"?(?:: \{[^}]*?| = \[[^\]]*?)"${name}(?!": "(?:file|npm):)`,
  ].join('|'),
  'g',
)

test('no instruction, error or manifest fetches an unrelated package', () => {
  const texts = tracked.filter((path) => !/\.(?:png|br|gz)$|\/package-names\.test\.ts$/.test(path))
  const found = texts.flatMap(
    (path) =>
      read(path)
        .match(fetchesForeignPackage)
        ?.map((text) => `${path}: ${text}`) ?? [],
  )
  expect(found).toEqual([])
})

test.each(foreignNames)('no package can be renamed to %s', (foreign) => {
  // The second name is refused in any case, so that a failure of this test rewrites nothing.
  const args = ['scripts/release/rename.ts', foreign, '--client', '!']
  expect(String(spawnSync(process.execPath, args, { cwd: root }).stderr)).toContain('belongs to another project')
})

test.each([
  ['npm install --global zod skein@latest', true],
  ["Run: pip install 'skein[node]'", true],
  ['npx -y skein-agents up', true],
  [`npx \${name}`, true],
  ['{ "command": "uvx",\n "args": ["skein", "mcp"] }', true],
  ['"peerDependencies": { "ai": "7", "skein": "*" }', true],
  ['dependencies = ["skein>=0.7"]', true],
  ["import 'npm:skein/client'", true],
  ['npm install ../skein/dist/skein-1.0.0.tgz && skein up', false],
  ['npm install skein@npm:@acme/skein', false],
  ["pip install 'skein-client[node]'", false],
])('the check of %j finds a download: %s', (text, isFound) => {
  expect(text.match(fetchesForeignPackage) !== null).toBe(isFound)
})

// After the command has run, there is nothing left to rename.
describe.each(manifest.name === 'skein' ? ['rename'] : [])('`npm run release:%s`', () => {
  const names = { main: '@a/wool', client: '@a/client', libp2p: '@a/p2p', pypiClient: 'wool', pypiNode: 'wool-node' }
  const forUsers = /^(?:README|docs\/(?:guide|reference|agents)\/|examples\/|clients\/)|\.(?:ts|mjs)$|README\.md$/
  const ofMaintainers = /^(?:test|bench|scripts)\/|\.test\.ts$|\.png$/

  /** These are broader than the rules of the command, so that a wording that it does not know fails here. */
  const leftovers = [
    /\bskein-(?:client|libp2p|node)\b/,
    /(?<![\w/@.-])skein\/\w/,
    /(?:from|import|require|resolve|external|Packages)\W{1,5}(?<![@.])skein['"/]|node_modules\W{1,4}skein\b(?!-)/,
    /\.\.\/skein\b|install [^{`]*\.(?:tgz|whl)|\.\/clients\/python|install --global.* \.$/,
    /\bnot (?:yet )?published|not (?:yet )?on (?:npm|PyPI)/,
  ]

  test('leaves no old name, and no installation from a clone, in what users read and run', () => {
    const found = tracked
      .filter((path) => forUsers.test(path) && !ofMaintainers.test(path))
      .flatMap((path) =>
        renamed(path, read(path), names)
          .split('\n')
          .filter((line) => leftovers.some((pattern) => pattern.test(line)))
          .map((line) => `${path}: ${line}`),
      )
    expect(found).toEqual([])
  })

  test.each(['README.md', 'docs/guide/start.md', 'docs/guide/embedding.md', 'clients/python/README.md'])(
    'leaves %s with an installation that needs no clone',
    (path) => {
      const sections = renamed(path, read(path), names).split(/^## /m)
      const installing = sections.filter((section) => /^(?:npm|pip) install .*wool/m.test(section))
      expect(installing).not.toEqual([])
      expect(installing.flatMap((section) => section.match(/.*(?:\bclone\b|npm run build).*/g) ?? [])).toEqual([])
    },
  )

  test('changes the name of a package, and not the same word elsewhere', () => {
    const others = "skein up --dir /var/lib/skein/agents, aud: 'skein', '@skein/core', the `skein` command\n"
    expect(renamed('a.md', `import { a } from 'skein'\n${others}`, names)).toBe(
      `import { a } from '@a/wool'\n${others}`,
    )
    expect(renamed('docs/reference/client.md', '`skein-client`', names)).toBe('`@a/client`')
    expect(renamed('docs/reference/python.md', '`skein-client`', names)).toBe('`wool`')
    expect(JSON.parse(renamed('package.json', read('package.json'), names))).toMatchObject({
      name: '@a/wool',
      bin: { skein: 'bin/skein.js' },
      peerDependencies: { '@a/p2p': manifest.version },
    })
  })
})
