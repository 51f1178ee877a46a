/**
 * Plays the terminal sessions of a page as a reader would, and compares what is printed with what the page shows.
 *
 * `sh` blocks only start nodes here; the rest of them (installing, aliases) is left out. `console` blocks show commands with
 * their output. A `js`, `json` or `yaml` block is saved under the name in the sentence above it. All `ts` blocks until a `node FILE.ts` are that file.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { daemon, skein, type Daemon } from '../support/cli/cli.test-kit.ts'

export interface Step {
  readonly command: string
  readonly shown: readonly string[]
  readonly printed: readonly string[]
}

/** A restarted node needs a moment to catch up. A guess, long enough for a machine under load. */
const patienceMs = 60_000
/** Nodes of a session are placed at free ports; these are the ports that a page writes. */
const usualPlaces = { '--http': '127.0.0.1:7401', '--listen': '127.0.0.1:7400' }

export async function playSession(
  page: string,
  folder: string,
  runProgram: (file: string, node: string) => Promise<string>,
): Promise<Step[]> {
  const steps: Step[] = []
  const nodes = new Map<string, Daemon>()
  let program = ''
  const places = new Map<string, string>()

  const placed = (text: string): string =>
    [...places].reduce((all, [written, real]) => all.replaceAll(written, real), text)

  const start = async (words: string[]): Promise<void> => {
    const taken = (option: keyof typeof usualPlaces): string => {
      const at = words.indexOf(option)
      return at < 0 ? usualPlaces[option] : (words.splice(at, 2)[1] ?? '')
    }
    const [http, listen] = [taken('--http'), taken('--listen')]
    const dir = words.includes('--dir') ? (words[words.indexOf('--dir') + 1] ?? '') : ''
    const node = await daemon(words.map(placed), { cwd: folder })
    nodes.set(dir, node)
    places.set(`http://${http}`, node.ready.http).set(`ws://${listen}`, node.ready.listen[0] ?? '')
  }

  const print = async (words: string[]): Promise<string> => {
    // A page may leave out how its node was started.
    if (nodes.size === 0 && words[0] === 'skein' && words[1] !== 'demo') await start([])
    const environment = { SKEIN_NODE: placed('http://127.0.0.1:7401') }
    if (words[0] === 'node') {
      const file = join(folder, words[1] ?? '')
      if (file.endsWith('.ts')) await writeFile(file, program)
      return runProgram(file, environment.SKEIN_NODE)
    }
    const { out, err } = await skein(words.slice(1).map(placed), { environment, cwd: folder })
    return out + err
  }

  try {
    const blocks = /(?:`([\w.-]+)`:\n\n)?^```(sh|console|js|ts|json|yaml)\n([\s\S]*?)^```$/gm
    for (const [, name, kind, block = ''] of page.matchAll(blocks)) {
      if (name !== undefined) await writeFile(join(folder, name), block)
      if (kind === 'ts') program += block
      if (kind === 'sh') {
        for (const line of block.split('\n')) {
          const words = wordsOf(line.replace(/^npx /, ''))
          if (words[0] === 'skein' && words[1] === 'up') await start(words.slice(2))
        }
      }
      if (kind !== 'console') continue
      for (const [, command = '', output = ''] of block.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)) {
        const words = wordsOf(command.replace(/^npx /, ''))
        if (words[0] === 'alias') continue
        if (words[0] === 'cat') {
          await readFile(join(folder, words[1] ?? ''))
          continue
        }
        if (words[0] === 'kill') {
          await nodes.get('skein-data')?.stop('SIGKILL')
          continue
        }
        const shown = linesOf(output)
        const deadline = performance.now() + patienceMs
        let printed = linesOf(await print(words))
        // Reading again changes nothing.
        if (['get', 'ls', 'log', 'verify'].includes(words[1] ?? '')) {
          while (String(printed) !== String(shown) && performance.now() < deadline) {
            printed = linesOf(await print(words))
          }
        }
        // A page may show only some lines of a long output.
        if (words[1] === 'demo') printed = printed.filter((line) => shown.includes(line))
        steps.push({ command, shown, printed })
      }
    }
  } finally {
    for (const node of nodes.values()) await node.stop('SIGKILL')
  }
  return steps
}

/** Splits a line into words as a shell does, without a comment at its end. */
export function wordsOf(command: string): string[] {
  const words = command.match(/(?:[^\s'"]|'[^']*'|"[^"]*")+/g) ?? []
  const end = words.findIndex((word) => /^[#>|<&;]/.test(word))
  return words.slice(0, end < 0 ? undefined : end).map((word) => word.replaceAll(/['"]/g, ''))
}

/**
 * Makes both forms comparable: a terminal shows headings and columns, a pipe has tabs, and times and ids always differ.
 */
export function linesOf(text: string): string[] {
  return text
    .split('\n')
    .filter((line) => !/^[A-Z][A-Z ]*$/.test(line))
    .map((line) =>
      line
        .replaceAll(/\d{4}-[\d-]+T[\d:.]+Z/g, 'TIME')
        .replaceAll(/\b(?:[0-9a-f]{16}){1,2}\b|(?<=--plan )\w+/g, 'ID')
        .replaceAll(/\b[\d.]+ (?:ms|s|min|h)\b/g, 'SPAN')
        .replaceAll(/\S*bin\/skein\.js/g, 'skein')
        .replaceAll(/\s+/g, ' ')
        .trim(),
    )
    .filter((line) => line !== '')
}
