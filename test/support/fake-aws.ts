/** Serves AWS's credential endpoints on loopback, and a bucket that records the key of each request and denies it. */
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

type Variables = Readonly<Record<string, string>>

interface FakeAws extends AsyncDisposable {
  /** Points the SDK at this server, and hides the credentials of the user who runs the test. */
  readonly environment: Variables
  /** The variables that select each source of credentials. A source's access key id is its name here. */
  readonly sources: Readonly<Record<'profile' | 'webIdentity' | 'taskRole' | 'instanceRole', Variables>>
  readonly keysUsed: readonly string[]
  /** How many temporary credentials were issued. */
  readonly issued: () => number
}

export async function fakeAws(): Promise<FakeAws> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-aws-'))
  await writeFile(join(dir, 'credentials'), '[work]\naws_access_key_id=profile\naws_secret_access_key=s\n')
  await writeFile(join(dir, 'token'), 'a service account token')
  const keysUsed: string[] = []
  let issued = 0
  const issue = (AccessKeyId: string) => {
    issued++
    return { AccessKeyId, SecretAccessKey: 's', Token: 't', Expiration: new Date(Date.now() + 3_600_000).toISOString() }
  }
  const server = createServer(({ method, url = '', headers }, response) => {
    const [, key] = /Credential=(\w+)/.exec(headers.authorization ?? '') ?? []
    if (key !== undefined) {
      keysUsed.push(key)
      response.writeHead(403).end('<Error><Code>AccessDenied</Code></Error>')
    } else if (method === 'POST') {
      const { Token: SessionToken, ...credentials } = issue('webIdentity')
      const fields = Object.entries({ ...credentials, SessionToken }).map(
        ([name, text]) => `<${name}>${text}</${name}>`,
      )
      const action = 'AssumeRoleWithWebIdentity'
      const result = `<${action}Result><Credentials>${fields.join('')}</Credentials></${action}Result>`
      response.end(`<${action}Response>${result}</${action}Response>`)
    } else if (url === '/task') response.end(JSON.stringify(issue('taskRole')))
    else if (url.endsWith('/role')) response.end(JSON.stringify(issue('instanceRole')))
    else response.end(url === '/latest/api/token' ? 'token' : 'role')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return {
    environment: {
      AWS_ENDPOINT_URL: url,
      AWS_EC2_METADATA_SERVICE_ENDPOINT: url,
      AWS_CONFIG_FILE: join(dir, 'config'),
      AWS_SHARED_CREDENTIALS_FILE: join(dir, 'credentials'),
      AWS_ACCESS_KEY_ID: '',
      AWS_PROFILE: '',
    },
    sources: {
      profile: { AWS_PROFILE: 'work' },
      webIdentity: { AWS_WEB_IDENTITY_TOKEN_FILE: join(dir, 'token'), AWS_ROLE_ARN: 'arn:aws:iam::1:role/skein' },
      taskRole: { AWS_CONTAINER_CREDENTIALS_FULL_URI: `${url}/task` },
      instanceRole: {},
    },
    keysUsed,
    issued: () => issued,
    async [Symbol.asyncDispose]() {
      server.closeAllConnections()
      server.close()
      await rm(dir, { recursive: true })
    },
  }
}
