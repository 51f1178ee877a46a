/**
 * The work of a write on its writer and on one peer that watches it, as counts rather than times. Both nodes have the
 * default durability and a join token. They run on a virtual host, so the counts do not depend on the machine's load.
 */
import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { inFolder } from '../harness/temp-dir.ts'

const program = fileURLToPath(new URL('count-child.ts', import.meta.url))
/** Only ends a hang. */
const timeoutMs = 600_000

async function countPath(path: 'embedded' | 'client'): Promise<[name: string, count: number][]> {
  const { stdout } = await inFolder((dir) =>
    promisify(execFile)(process.execPath, [program, path, dir], { timeout: timeoutMs }),
  )
  return Object.entries(JSON.parse(stdout) as Record<string, number>).map(([name, count]) => [
    `${path}: ${name}`,
    count,
  ])
}

export async function countWrites(): Promise<[name: string, count: number][]> {
  return (await Promise.all([countPath('embedded'), countPath('client')])).flat()
}
