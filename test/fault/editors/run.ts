/** `npm run test:suite -- editors`: people and agents edit documents on three node processes, through faults. */
import { generateKeyPairSync } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { SignJWT } from 'jose'
import { prng } from '../../../src/base/prng.ts'
import { alterations } from '../../cluster/alterations.ts'
import { TestCluster } from '../../cluster/cluster.ts'
import { describe, explain, judge, outcomes } from './checker.ts'
import { retentionBytes, scenarios, type Scenario } from './scenarios.ts'
import { nodes, Session } from './session.ts'
import type { Role } from './writers.ts'

const bugs = Object.keys(alterations).filter((name) => alterations[name]?.suite === 'editors')

const help = `npm run test:suite -- editors [options]

  --seed S      the first seed (1). It fixes the choices, but not their timing
  --seeds N     the number of seeds, each of which plays every scenario (5)
  --only LIST   some of the scenarios, with commas between them
  --inject BUG  a fault in every node, which must be detected: ${bugs.join(', ')}
  --help

${Object.entries(scenarios)
  .map(([name, { description }]) => `  ${name.padEnd(12)}  ${description}`)
  .join('\n')}

Exit code 0: every promise held. 1: one did not. 2: usage.
`

const maxLossesExplained = 2

function parseSettings() {
  const text = { type: 'string' } as const
  const options = { seed: text, seeds: text, only: text, inject: text, help: { type: 'boolean', short: 'h' } } as const
  try {
    const { seed = '1', seeds = '5', only, inject, help: isAsked } = parseArgs({ options }).values
    if (isAsked === true) {
      process.stdout.write(help)
      process.exit(0)
    }
    if (!/^\d+$/.test(seed) || !/^[1-9]\d*$/.test(seeds)) throw new Error('--seed and --seeds must be whole numbers')
    const names = only?.split(',') ?? Object.keys(scenarios)
    if (!names.every((name) => Object.hasOwn(scenarios, name))) throw new Error('--only must list scenarios')
    if (inject !== undefined && !bugs.includes(inject)) throw new Error(`--inject must be one of ${bugs.join(', ')}`)
    return { firstSeed: Number(seed), seeds: Number(seeds), names, inject }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n\n${help}`)
    return process.exit(2)
  }
}

const { firstSeed, seeds, names, inject } = parseSettings()
const home = mkdtempSync(join(tmpdir(), 'skein-editors-'))
const issuer = generateKeyPairSync('ed25519')
const totals = new Map(outcomes.map((outcome) => [outcome, 0]))

const print = (line: string): void => void process.stdout.write(`${line}\n`)

function printRow(title: string, cells: readonly (string | number)[]): void {
  print(title.padEnd(20) + cells.map((cell) => String(cell).padStart(15)).join(''))
}

function signToken({ name, kind }: Role): Promise<string> {
  return new SignJWT({ sub: name, aud: 'skein', kind, grants: ['read,write'] })
    .setProtectedHeader({ alg: 'EdDSA' })
    .setIssuedAt()
    .setExpirationTime('1h')
    .sign(issuer.privateKey)
}

/** Plays one session and prints its counts. Throws if it breaks a promise. */
async function play(session: Session, scenario: Scenario): Promise<void> {
  await session.start(scenario.roles)
  await scenario.play(session)
  await session.settle()
  const final = await session.read()
  writeFileSync(join(home, `${session.space}.json`), JSON.stringify(final, undefined, 2))
  const markers = judge(session.history, final)
  for (const [outcome, { length }] of markers) totals.set(outcome, (totals.get(outcome) ?? 0) + length)
  printRow(session.space, [...outcomes.map((outcome) => markers.get(outcome)?.length ?? 0), final.conflicts])
  const lost = markers.get('LOST') ?? []
  if (lost.length > 0) {
    const stories = lost.slice(0, maxLossesExplained).flatMap((each) => [`${each}:`, ...explain(session.history, each)])
    throw new Error([`saved insertions have vanished: ${lost.join(' ')}`, ...stories].join('\n'))
  }
  if (scenario.forbidsConflicts === true && final.conflicts > 0) {
    throw new Error(`people who only typed have a conflict: ${JSON.stringify(final.passages)}`)
  }
}

/** Returns the number of failures. */
async function playAll(): Promise<number> {
  const keyFile = join(home, 'issuer.pub')
  writeFileSync(keyFile, issuer.publicKey.export({ type: 'spki', format: 'pem' }))
  await using fleet = await TestCluster.open({
    count: nodes.length,
    home,
    random: prng(firstSeed),
    alteration: inject,
    args: () => ['--http-auth', 'token', '--jwt-keys', keyFile, '--retention-bytes', String(retentionBytes)],
  })
  await fleet.startAll()
  let failures = 0
  for (let seed = firstSeed; seed < firstSeed + seeds; seed++) {
    for (const [index, [name, scenario]] of Object.entries(scenarios).entries()) {
      if (!names.includes(name)) continue
      const space = `${name}-${seed}`
      const session = new Session({ fleet, space, signToken }, 100 * seed + index)
      try {
        await play(session, scenario)
      } catch (error) {
        failures++
        print(`FAILED ${space}: ${(error as Error).message}`)
        print(`replay: npm run test:suite -- editors --only ${name} --seed ${seed} --seeds 1\n`)
      }
      session.close()
      writeFileSync(join(home, `${space}.log`), session.history.map(describe).join('\n'))
    }
  }
  for (const crash of fleet.crashes) print(`FAILED: ${crash}`)
  return failures + fleet.crashes.length
}

printRow('insertions', [...outcomes, 'conflicts'])
const failures = await playAll()
printRow('total', [...totals.values()])
if (failures === 0) rmSync(home, { recursive: true })
else print(`${failures} failed. The histories, final states and nodes are in ${home}`)
process.exit(failures === 0 ? 0 : 1)
