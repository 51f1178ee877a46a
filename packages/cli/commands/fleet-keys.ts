/** Commands that manage the shared fleet key. Every node reads the key file at startup. */
import { open, readFile } from 'node:fs/promises'
import { SkeinError } from '@skein/core/common'
import { parseKeyFile } from '../config.ts'
import { fleetKeyName, newFleetKey, parseFleetKey, replaceSecretFile } from '@skein/core/keys'
import { UsageError, type CommandResult, type Call, type Command } from '../command.ts'
import { programName } from '../program-name.ts'

const keyFile = { name: 'FILE' } as const
const steps = ['stage', 'use', 'finish'] as const
/**
 * A comment line that `--step use` writes into the key file, above the old key, to record that the step has run. The
 * step swaps the old and the new key, so running it a second time would make the old key active again.
 */
const retiringMarker = '# until --step finish'

export const keyCommands: readonly Command[] = [
  {
    name: 'key new',
    summary: 'create a fleet key',
    description:
      'Copy the file to every host, and start each node with --fleet-key-file. An existing file is never overwritten.',
    args: [keyFile],
    examples: ['skein key new fleet.key'],
    local: true,
    async run({ args }) {
      const [file = ''] = args
      const key = newFleetKey()
      await writeNew(file, `${key}\n`)
      const name = fleetKeyName(parseFleetKey(key))
      return {
        data: { file, key: name },
        text: `key ${name} is in ${file}; copy it to every node, and keep it secret`,
      }
    },
  },
  {
    name: 'key rotate',
    summary: 'rotate the fleet key without downtime, in three steps',
    description:
      'After each step, copy the file to all hosts and do a rolling restart. stage: nodes also accept a new key. use: nodes use the new key. finish: nodes no longer accept the old key.',
    args: [keyFile],
    options: { step: { placeholder: 'STEP', help: 'stage, use or finish.' } },
    examples: ['skein key rotate fleet.key --step stage'],
    local: true,
    run: rotate,
  },
  {
    name: 'key metrics',
    summary: 'print a token with which Prometheus can scrape every node of a fleet',
    description:
      'The token is derived from the fleet key in the file. It does not reveal the key, and cannot read entries. When you rotate the fleet key, print it again before the last step.',
    args: [keyFile],
    examples: ['skein key metrics fleet.key > metrics.token'],
    local: true,
    async run({ args }) {
      const [file = ''] = args
      const [key] = parseKeyFile(await read(file))
      if (key === undefined) throw new UsageError(`${file} has no key; \`${programName} key new\` creates one`)
      const { metricsToken } = await import('@skein/core/auth')
      const token = metricsToken(parseFleetKey(key))
      return { data: { token }, text: token }
    },
  },
]

async function rotate(call: Call): Promise<CommandResult> {
  const [file = ''] = call.args
  const step = call.text('step')
  const before = await read(file)
  const isUsed = before.split(/\r?\n/).includes(retiringMarker)
  const [inUse, ...others] = parseKeyFile(before)
  if (inUse === undefined) throw new UsageError(`${file} has no key; \`${programName} key new\` creates one`)
  const namesOf = (keys: readonly string[]): string[] => keys.map((key) => fleetKeyName(parseFleetKey(key)))
  const save = (lines: readonly string[], text: string): CommandResult => {
    replaceSecretFile(file, `${lines.join('\n')}\n`, file)
    const accepted = namesOf(lines.filter((line) => line !== retiringMarker))
    return { data: { file, inUse: accepted[0], accepted }, text }
  }
  switch (step) {
    case 'stage': {
      if (others.length > 0)
        throw new UsageError(`${file} already has ${others.length + 1} keys: continue with --step use or --step finish`)
      const fresh = newFleetKey()
      const [name = ''] = namesOf([fresh])
      return save(
        [inUse, fresh],
        `key ${name} is accepted. Copy ${file} to all nodes, restart each node, then run --step use`,
      )
    }
    case 'use': {
      const [fresh] = others
      if (fresh === undefined) throw new UsageError(`${file} has only one key: begin with --step stage`)
      if (isUsed) throw new UsageError(`the new key in ${file} is already in use: continue with --step finish`)
      const [name = ''] = namesOf([fresh])
      return save(
        [fresh, retiringMarker, inUse],
        `key ${name} is in use. Copy ${file} to all nodes, restart each node, then run --step finish`,
      )
    }
    case 'finish':
      if (others.length === 0) throw new UsageError(`${file} has only one key: there is no old key to remove`)
      if (!isUsed) throw new UsageError(`the new key in ${file} is not in use yet: continue with --step use`)
      return save(
        [inUse],
        `only key ${namesOf([inUse])[0] ?? ''} is accepted now. Copy ${file} to all nodes and restart each node`,
      )
    default:
      throw new UsageError(`--step must be one of ${steps.join(', ')}`)
  }
}

async function read(file: string): Promise<string> {
  return readFile(file, 'utf8').catch((error: unknown) => {
    throw new SkeinError('file_failed', `${file} cannot be read`, {}, error)
  })
}

async function writeNew(file: string, text: string): Promise<void> {
  try {
    await using handle = await open(file, 'wx', 0o600)
    await handle.writeFile(text)
    await handle.sync()
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'EEXIST') throw new SkeinError('target_exists', `${file} already exists`)
    throw new SkeinError('file_failed', `${file} cannot be written`, {}, error)
  }
}
