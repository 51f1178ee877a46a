import { expect, test } from 'vitest'
import { signature } from './s3-client.ts'

test('requests are signed as Amazon documents it', () => {
  // The example "GET Bucket (List Objects)" of https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html
  const keys = { id: 'AKIAIOSFODNN7EXAMPLE', secret: 'wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY' }
  const url = new URL('https://examplebucket.s3.amazonaws.com/?max-keys=2&prefix=J')
  const now = new Date('2013-05-24T00:00:00Z')
  const { authorization } = signature('us-east-1', keys, { method: 'GET', url, body: new Uint8Array(0), now })
  expect(authorization).toContain('Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7')
})
