/**
 * Rewrites a file of the repository for publication: the packages get their chosen names, and instructions that install
 * from a clone install from a registry. The commands `skein` and `skein-agents` and the Python modules keep their names.
 */
import { manifest } from './npm.ts'

export interface Names {
  readonly main: string
  readonly client: string
  readonly libp2p: string
  readonly pypiClient: string
  readonly pypiNode: string
}

/** These speak of the old names on purpose. */
const exemptFiles = /^scripts\/release\/(?:names|rename)\.|\/package-names\.test\.ts$|\/publishing\.md$/
/** In these, `skein-client` is the package on PyPI. Elsewhere it is the one on npm. */
const pythonFiles = /^(?:clients|docs\/reference)\/python/
const subpaths = Object.keys(manifest.exports).flatMap((path) => (path === '.' ? [] : path.slice(2)))

export function renamed(path: string, text: string, names: Names): string {
  if (exemptFiles.test(path)) return text
  const named = pythonFiles.test(path)
    ? text.replaceAll(/\bskein-(client|node)\b/g, (_, part) => (part === 'node' ? names.pypiNode : names.pypiClient))
    : text.replaceAll(/(?<=['`]|^# )skein-client(?=[`/\n]|'(?!:))/g, names.client)
  const all = withMainName(path, named.replaceAll(/\bskein-libp2p(?![\w-])/g, names.libp2p), names)
  return withRegistries(path.endsWith('.md') ? withoutCloneAdvice(all, names) : all, names)
}

/** The bare word also names the command, a label and an agent, so it changes only where the context shows a package. */
function withMainName(path: string, text: string, { main, libp2p }: Names): string {
  const uses = [
    String.raw`(?<=(?:\b(?:from|import) |\b(?:import|require)\(|Packages: \[)['"])skein(?=['"])`,
    String.raw`(?<=\b(?:package|exports of|import) \x60)skein(?=\x60)`,
    String.raw`(?<![\w/@.-])skein(?=/(?:(?:${subpaths.join('|')}|dist)\b|\$\{))`,
    String.raw`(?<=node_modules/)skein(?![\w-])`,
    ...(/^package(?:-lock)?\.json$/.test(path) ? ['(?<="name": ")skein(?=")'] : []),
  ]
  const externals = `external: [/^(${main}|${libp2p})/]`.replaceAll(/(?<=\w)\//g, String.raw`\/`)
  return text.replaceAll(new RegExp(uses.join('|'), 'g'), main).replaceAll('external: [/^skein/]', externals)
}

function withRegistries(text: string, { main, client, libp2p, pypiClient }: Names): string {
  const byTarball: Readonly<Record<string, string>> = { skein: main, 'skein-client': client, 'skein-libp2p': libp2p }
  return text
    .replaceAll(/\.\.\/skein\/dist\/([a-z\d-]+)-[\d.]+\.tgz/g, (path, name: string) => byTarball[name] ?? path)
    .replaceAll(/(?<=^npm install --global .*) \.$/gm, ` ${main}`)
    .replaceAll(/(?<=pip install )(?:\.\.\/skein\/)?dist\/\*\.whl/g, `'${pypiClient}[node]'`)
    .replaceAll(/(?<=pip install |')\.\/clients\/python(?![\w/-])/g, pypiClient)
}

/**
 * Removes every sentence that begins with "Skein is not published". Where a block of commands installs from a clone, it
 * also removes the build, and those sentences of the preceding paragraph that mention the clone.
 */
function withoutCloneAdvice(page: string, names: Names): string {
  return page
    .replaceAll(/(?<=\n\n)((?:(?!#|```).+\n)+)\n```sh\n([^`]*)```/g, (all, paragraph: string, commands: string) => {
      if (withRegistries(commands, names) === commands) return all
      const kept = paragraph.split(/(?<=\.\s)/).filter((sentence) => !/\bclone\b|not published/.test(sentence))
      const subject = commands.includes('--global') ? 'the `skein` command' : 'the package in your project'
      const introduction = kept.join('').trim().replace(/\.$/, ':') || `Install ${subject}:`
      return `${introduction}\n\n\`\`\`sh\n${commands.replace(/^npm run build.*\n/m, '')}\`\`\``
    })
    .replaceAll(/Skein is not published.*?\.(?: |\n+)/g, '')
}
