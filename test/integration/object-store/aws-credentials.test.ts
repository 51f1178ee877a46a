/** Where the credentials of a bucket come from. */
import { afterEach, expect, test, vi } from 'vitest'
import { parseBucketUrl, storageAt } from '../../../src/object-store/url.ts'
import { fakeAws } from '../../support/fake-aws.ts'

afterEach(() => void vi.unstubAllEnvs())

function openBucket(variables: Readonly<Record<string, string>>) {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value)
  return storageAt(parseBucketUrl('s3://acme/prod'), {
    environment: process.env,
    keysIn: () => process.env,
    missing: (message) => new Error(message),
  })
}

test.each(['profile', 'webIdentity', 'taskRole', 'instanceRole'] as const)(
  'requests are signed with the cached credentials of a %s',
  async (source) => {
    await using aws = await fakeAws()
    const bucket = openBucket({ ...aws.environment, ...aws.sources[source] })
    await expect(bucket.get('a')).rejects.toThrow('AccessDenied')
    await expect(bucket.get('b')).rejects.toThrow('AccessDenied')
    expect(aws.keysUsed).toEqual([source, source])
    expect(aws.issued()).toBe(source === 'profile' ? 0 : 1)
  },
)

test('keys in the environment take precedence over a role', async () => {
  await using aws = await fakeAws()
  const bucket = openBucket({ ...aws.environment, AWS_ACCESS_KEY_ID: 'variables', AWS_SECRET_ACCESS_KEY: 's' })
  await expect(bucket.get('a')).rejects.toThrow('AccessDenied')
  expect([aws.keysUsed, aws.issued()]).toEqual([['variables'], 0])
})

test('without credentials the error names the sources, and a role that is attached later is used', async () => {
  await using aws = await fakeAws()
  const bucket = openBucket({ ...aws.environment, AWS_EC2_METADATA_DISABLED: 'true' })
  await expect(bucket.get('a')).rejects.toThrow(
    /^no credentials for the bucket \(.+\)\. Attach a role, or set AWS_PROFILE/,
  )
  vi.stubEnv('AWS_EC2_METADATA_DISABLED', 'false')
  await expect(bucket.get('a')).rejects.toThrow('AccessDenied')
  expect(aws.keysUsed).toEqual(['instanceRole'])
})
