/** Credentials from the AWS SDK. The SDK is large, so this module is loaded on demand. */
import { defaultProvider } from '@aws-sdk/credential-provider-node'
import type { BucketCredentials } from './s3-client.ts'

/**
 * Returns the SDK's default provider chain: profiles, SSO, web identity (EKS), ECS task roles and EC2 instance roles. The
 * provider reads `process.env`, caches its credentials, and renews them before they expire.
 */
export function awsCredentialProvider(): () => Promise<BucketCredentials> {
  const provider = defaultProvider()
  return async () => {
    const { accessKeyId, secretAccessKey, sessionToken } = await provider()
    return { id: accessKeyId, secret: secretAccessKey, sessionToken }
  }
}
