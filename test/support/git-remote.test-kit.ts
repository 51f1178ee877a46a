/** Git servers with an empty repository: over HTTP with a password, and over ssh with a key. */
import { execFile, execFileSync, spawn } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { running } from '../../bench/convergence/competitors/program.ts'
import { freePort } from '../cluster/ports.ts'

export interface GitServer extends AsyncDisposable {
  /** The bare repository. */
  readonly dir: string
  /** Creates a clone that is configured to reach the server. */
  clone(to: string): Promise<string>
  /** Bytes of all requests and responses since the start. Only over HTTP. */
  readonly bytes: () => number
}

const run = promisify(execFile)

/** The server may run in this process, so nothing here may block it. */
export async function git(dir: string, ...args: readonly string[]): Promise<string> {
  const { stdout } = await run('git', ['-C', dir, '-c', 'user.name=a', '-c', 'user.email=a@localhost', ...args])
  return stdout.trim()
}

function newRepository(lab: string): string {
  const dir = join(lab, 'shop.git')
  execFileSync('git', ['init', '-q', '--bare', dir])
  return dir
}

async function cloneOf(url: string, to: string, settings: readonly string[] = []): Promise<string> {
  await run('git', [...settings.flatMap((setting) => ['-c', setting]), 'clone', '-q', url, to])
  for (const setting of settings) await git(to, 'config', ...(setting.split(/=(.*)/s, 2) as [string, string]))
  return to
}

/** The user `reader` may not push. */
export async function httpGit(lab: string): Promise<GitServer> {
  const dir = newRepository(lab)
  const program = join(execFileSync('git', ['--exec-path'], { encoding: 'utf8' }).trim(), 'git-http-backend')
  let bytes = 0
  const server = createServer((request, response) => {
    const [name, password] = Buffer.from(request.headers.authorization?.slice(6) ?? '', 'base64')
      .toString()
      .split(':')
    if (password !== 'secret') return void response.writeHead(401, { 'www-authenticate': 'Basic realm="git"' }).end()
    const { pathname, search } = new URL(request.url ?? '', 'http://localhost')
    if (name === 'reader' && (pathname + search).includes('git-receive-pack')) return void response.writeHead(403).end()
    const { headers } = request
    const env = {
      ...process.env,
      GIT_PROJECT_ROOT: lab,
      GIT_HTTP_EXPORT_ALL: '1',
      PATH_INFO: pathname,
      QUERY_STRING: search.slice(1),
      REQUEST_METHOD: request.method,
      CONTENT_TYPE: headers['content-type'] ?? '',
      CONTENT_LENGTH: headers['content-length'] ?? '',
      HTTP_CONTENT_ENCODING: headers['content-encoding'] ?? '',
      GIT_PROTOCOL: String(headers['git-protocol'] ?? ''),
      REMOTE_USER: name,
    }
    const backend = spawn(program, { env, stdio: ['pipe', 'pipe', 'ignore'] })
    backend.stdin.on('error', () => undefined)
    request.on('data', ({ length }: Buffer) => (bytes += length)).pipe(backend.stdin)
    let head = Buffer.alloc(0)
    backend.stdout.on('data', (part: Buffer) => {
      bytes += part.length
      if (response.headersSent) return void response.write(part)
      head = Buffer.concat([head, part])
      const end = head.indexOf('\r\n\r\n')
      if (end < 0) return
      const lines = head.subarray(0, end).toString().split('\r\n')
      const found = Object.fromEntries(lines.map((line) => line.toLowerCase().split(': ') as [string, string]))
      response.writeHead(Number.parseInt(found['status'] ?? '200', 10), found).write(head.subarray(end + 4))
    })
    backend.stdout.on('end', () => response.end())
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const at = `127.0.0.1:${(server.address() as AddressInfo).port}/shop.git`
  return {
    dir,
    clone: (to) => cloneOf(`http://ann:secret@${at}`, to),
    bytes: () => bytes,
    async [Symbol.asyncDispose]() {
      server.closeAllConnections()
      await new Promise((resolve) => server.close(resolve))
    },
  }
}

const sshd = '/usr/sbin/sshd'
export const missingSsh: string | undefined = existsSync(sshd)
  ? undefined
  : 'There is no ssh server (Debian: apt-get install openssh-server)'

export async function sshGit(lab: string): Promise<GitServer> {
  const dir = newRepository(lab)
  const [host, port] = ['127.0.0.1', await freePort()]
  for (const name of ['host', 'ann'])
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', join(lab, name)])
  const settings = {
    Port: port,
    ListenAddress: host,
    HostKey: join(lab, 'host'),
    AuthorizedKeysFile: join(lab, 'ann.pub'),
    StrictModes: 'no',
    PidFile: 'none',
    UsePAM: 'no',
    MaxSessions: 100,
    // With more than ten concurrent connections, sshd would reject some.
    MaxStartups: 100,
  }
  const config = join(lab, 'sshd')
  writeFileSync(
    config,
    Object.entries(settings)
      .map(([name, value]) => `${name} ${value}\n`)
      .join(''),
  )
  // When run as root, sshd needs this directory, which its service normally creates.
  if (process.getuid?.() === 0) mkdirSync('/run/sshd', { recursive: true, mode: 0o755 })
  const server = await running(sshd, ['-D', '-f', config], { host, port })
  const known = '-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR'
  const user = userInfo().username
  // All clones share one connection: a new one takes half a second.
  const ssh = ['-i', join(lab, 'ann'), '-S', join(lab, 'link'), ...known.split(' ')]
  const link = spawn('ssh', [...ssh, '-M', '-N', '-p', String(port), `${user}@${host}`], { stdio: 'ignore' })
  const command = `core.sshCommand=ssh ${ssh.join(' ')}`
  return {
    dir,
    clone: (to) => cloneOf(`ssh://${user}@${host}:${port}${dir}`, to, [command]),
    bytes: () => 0,
    [Symbol.asyncDispose]: async () => {
      link.kill()
      await server.close()
    },
  }
}
