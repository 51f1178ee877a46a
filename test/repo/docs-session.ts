/**
 * Replays the terminal sessions of a page, and compares the actual output with the output that the page shows.
 * `sh` blocks only start nodes; their other commands (installation, aliases) are skipped. `console` blocks contain
 * commands with their output. A `js`, `json` or `yaml` block is saved under the file name in the sentence above it. The
 * `ts` blocks that precede a `node FILE.mts` are concatenated into that file.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { manifest, tarballName } from '../../scripts/release/npm.ts'
import { agentsBinPath, binPath, daemon, skein, type Daemon } from '../support/cli/cli.test-kit.ts'

export interface Step {
  readonly command: string
  readonly shown: readonly string[]
  readonly printed: readonly string[]
}

/** How long a restarted node may take to catch up. The value is long enough for a loaded machine. */
const catchUpTimeoutMs = 60_000
/** The default addresses that pages show. The session maps them to free ports. */
const defaultAddresses = { '--http': '127.0.0.1:7401', '--listen': '127.0.0.1:7400' }

/** `skeinPath` is the `skein` command, that of the checkout by default. */
export async function playSession(
  page: string,
  folder: string,
  runProgram: (file: string, node: string) => Promise<string>,
  skeinPath: string = binPath,
): Promise<Step[]> {
  const bins = new Map<string | undefined, string>([
    ['skein', skeinPath],
    ['skein-agents', agentsBinPath],
  ])
  const steps: Step[] = []
  const nodes = new Map<string, Daemon>()
  let program = ''
  /** The socket of the node that the page runs at the default address, which clients find by themselves. */
  let defaultNode = ''
  const addresses = new Map<string, string>()

  const withRealAddresses = (text: string): string =>
    [...addresses].reduce((all, [written, real]) => all.replaceAll(written, real), text)

  const start = async (bin: string, words: string[]): Promise<void> => {
    const takeOption = (option: keyof typeof defaultAddresses): string => {
      const at = words.indexOf(option)
      return at < 0 ? defaultAddresses[option] : (words.splice(at, 2)[1] ?? '')
    }
    const [http, listen] = [takeOption('--http'), takeOption('--listen')]
    const dir = words.includes('--dir') ? (words[words.indexOf('--dir') + 1] ?? '') : ''
    // A node with a controller and no join token must not listen for peers.
    const peers = bin === agentsBinPath ? ['--listen', 'none'] : []
    const node = await daemon([...words.map(withRealAddresses), ...peers, '--http-auth', 'token'], { bin, cwd: folder })
    nodes.set(dir, node)
    if (http === defaultAddresses['--http']) defaultNode = `unix:${node.ready.socket}`
    addresses.set(`http://${http}`, node.ready.http).set(`ws://${listen}`, node.ready.listen[0] ?? '')
  }

  const print = async (words: string[]): Promise<string> => {
    const bin = bins.get(words[0])
    // A page may omit the command that starts its node.
    if (nodes.size === 0 && bin !== undefined) await start(bin, [])
    const environment = { SKEIN_NODE: defaultNode }
    if (words[0] === 'node') {
      const file = join(folder, words[1] ?? '')
      if (file.endsWith('.mts')) await writeFile(file, program)
      return runProgram(file, environment.SKEIN_NODE)
    }
    const { out, err } = await skein(words.slice(1).map(withRealAddresses), {
      bin: bin ?? skeinPath,
      environment,
      cwd: folder,
    })
    return out + err
  }

  try {
    const blocks = /(?:`([\w.-]+)`:\n\n)?^```(sh|console|js|ts|json|yaml)\n([\s\S]*?)^```$/gm
    for (const [, name, kind, block = ''] of page.matchAll(blocks)) {
      if (name !== undefined) await writeFile(join(folder, name), block)
      if (kind === 'ts') program += block
      if (kind === 'sh') {
        for (const line of block.split('\n')) {
          const words = wordsOf(line.replace(/^node_modules\/\.bin\//, ''))
          const bin = bins.get(words[0])
          if (bin !== undefined && words[1] === 'up') await start(bin, words.slice(2))
        }
      }
      if (kind !== 'console') continue
      for (const [, command = '', output = ''] of block.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)) {
        const words = wordsOf(command.replace(/^node_modules\/\.bin\//, ''))
        if (words[0] === 'alias') continue
        if (words[0] === 'cat') {
          await readFile(join(folder, words[1] ?? ''))
          continue
        }
        if (words[0] === 'kill') {
          await kill(nodes.get('skein-data'), folder)
          continue
        }
        const shown = linesOf(output)
        const deadline = performance.now() + catchUpTimeoutMs
        let printed = linesOf(await print(words))
        // These commands are read-only, so they can be retried.
        if (['get', 'ls', 'list', 'log', 'verify'].includes(words[1] ?? '')) {
          while (String(printed) !== String(shown) && performance.now() < deadline) {
            printed = linesOf(await print(words))
          }
        }
        // A page may show only the table of a benchmark, whose histogram differs in every run.
        if (words[1] === 'bench') printed = printed.slice(0, shown.length)
        steps.push({ command, shown, printed })
      }
    }
  } finally {
    for (const node of nodes.values()) await kill(node, folder)
  }
  return steps
}

/** Kills the process that `owner.json` names. On Windows, the command of a wheel is only its parent. */
async function kill(node: Daemon | undefined, cwd: string): Promise<void> {
  if (node === undefined || (node.child.exitCode ?? node.child.signalCode) !== null) return
  const { pid } = JSON.parse(await readFile(resolve(cwd, node.ready.dir, 'owner.json'), 'utf8')) as {
    readonly pid: number
  }
  process.kill(pid, 'SIGKILL')
  await node.ended
}

/**
 * Once Skein is published, a page installs it from npm. A test needs this checkout instead, so this returns commands
 * that install from a clone `skein`: globally from inside it, or else from the tarballs that it has built.
 */
export function installingFromClone(commands: string): string {
  return commands.replaceAll(/^(npm install (--global .* )?)(\S+)$/gm, (all, start: string, global, name: string) => {
    if (![manifest.name, 'skein-libp2p'].includes(name)) return all
    return start + (global === undefined ? join('../skein', 'dist', tarballName(name)) : '.')
  })
}

/** Splits a line into words as a shell does, and drops a trailing comment. */
export function wordsOf(command: string): string[] {
  const words = command.match(/(?:[^\s'"]|'[^']*'|"[^"]*")+/g) ?? []
  const end = words.findIndex((word) => /^[#>|<&;]/.test(word))
  return words.slice(0, end < 0 ? undefined : end).map((word) => word.replaceAll(/['"]/g, ''))
}

/**
 * Normalizes output for comparison: a terminal shows headings and aligned columns where a pipe has tabs, and times and
 * ids always differ.
 */
export function linesOf(text: string): string[] {
  return text
    .split('\n')
    .filter((line) => !/^[A-Z][A-Z ]*$/.test(line))
    .map((line) =>
      line
        .replaceAll(/\d{4}-[\d-]+T[\d:.]+Z/g, 'TIME')
        .replaceAll(/\b(?:[0-9a-f]{16}){1,2}\b|(?<=--plan )\w+/g, 'ID')
        .replaceAll(/\b\d[\d.,]* (?:ms|s|min|h)\b/g, 'SPAN')
        .replaceAll(/\S*bin\/(skein[\w-]*)\.js/g, '$1')
        .replaceAll(/\s+/g, ' ')
        .trim(),
    )
    .filter((line) => line !== '')
}
