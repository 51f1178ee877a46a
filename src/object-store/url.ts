/**
 * Parses a bucket's address, and finds its endpoint and credentials where AWS's own tools do. The git remote of a clone
 * can also serve as the bucket.
 */
import { GitStorage } from './git-storage.ts'
import { S3Storage } from './s3-storage.ts'
import type { Bucket, BucketCredentials } from './s3-client.ts'
import type { ConditionalStorage } from './conditional-storage-interface.ts'

export interface BucketLocation {
  /** `s3://bucket/prefix`, or `git:origin`. */
  readonly name: string
  readonly bucket: string
  /** Empty, or ends with a slash. */
  readonly prefix: string
  /**
   * Set if the storage is a git remote rather than an S3 bucket: the name of the remote in the clone where the node was
   * started.
   */
  readonly remote?: string
}

export type Variables = Readonly<Record<string, string | undefined>>

/** Parses a bucket address. Throws a `TypeError` if it is invalid. */
export function parseBucketUrl(text: string): BucketLocation {
  const [, remote] = /^git:(\w[\w.-]*)$/.exec(text) ?? []
  if (remote !== undefined) return { name: text, bucket: '', prefix: '', remote }
  const [, bucket, path = ''] = /^s3:\/\/([a-z0-9][a-z0-9.-]+)(?:\/+(.*))?$/.exec(text) ?? []
  const prefix = path.replace(/\/+$/, '')
  // The prefix may contain only letters, digits, `_`, `-` and `/`, because servers encode other characters in different
  // ways.
  if (bucket === undefined || !/^([\w-]+(\/[\w-]+)*)?$/.test(prefix)) {
    throw new TypeError('it must be s3://BUCKET/PREFIX, with letters, digits and - in the prefix, or git:REMOTE')
  }
  if (prefix === '') return { name: `s3://${bucket}`, bucket, prefix }
  return { name: `s3://${bucket}/${prefix}`, bucket, prefix: `${prefix}/` }
}

interface BucketKeySource {
  readonly environment: Variables
  /** Returns the variables that hold the credentials. Called for each request. */
  readonly keysIn: () => Promise<Variables> | Variables
  /** Creates the error to throw if no source has credentials. */
  readonly missing: (message: string) => Error
}

export function storageAt(location: BucketLocation, keys: BucketKeySource): ConditionalStorage {
  if (location.remote !== undefined) return new GitStorage(process.cwd(), location.remote)
  return new S3Storage(bucketAt(location, keys), location.prefix)
}

export function bucketAt({ bucket }: BucketLocation, { environment, keysIn, missing }: BucketKeySource): Bucket {
  const region = environment['AWS_REGION'] ?? environment['AWS_DEFAULT_REGION'] ?? 'us-east-1'
  const server =
    environment['AWS_ENDPOINT_URL_S3'] ?? environment['AWS_ENDPOINT_URL'] ?? `https://s3.${region}.amazonaws.com`
  let provider: Promise<() => Promise<BucketCredentials>> | undefined
  return {
    url: `${server.replace(/\/+$/, '')}/${bucket}`,
    region,
    async keys() {
      const variables = await keysIn()
      const [id, secret] = [variables['AWS_ACCESS_KEY_ID'], variables['AWS_SECRET_ACCESS_KEY']]
      if (id && secret) return { id, secret, sessionToken: variables['AWS_SESSION_TOKEN'] }
      provider ??= import('./aws-credentials.ts').then(({ awsCredentialProvider }) => awsCredentialProvider())
      const credentials = await provider
      return credentials().catch((error: Error) => {
        // The provider remembers which sources were missing, and a role may be attached later.
        provider = undefined
        const remedy = 'Attach a role, or set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY'
        throw missing(`no credentials for the bucket (${error.message}). ${remedy}`)
      })
    },
  }
}
