/** Sends email through Resend, which honours idempotency keys for a day, so a retried email arrives once. */
import { RejectedError } from '@skein/worker/effect'
import { callJson } from './provider-http.ts'

export interface Email {
  /** The purpose of the email, such as `hello` or `goodbye`. */
  readonly about: string
  readonly to: string
  readonly subject: string
  readonly text: string
  readonly attachments?: readonly { readonly filename: string; readonly content: string }[]
}

/**
 * Sends an email and returns the provider's id for it. Throws a `RejectedError` with `nonRetryable` if the provider
 * will never accept this email.
 */
export type SendEmail = (
  letter: Email,
  attempt: { readonly idempotencyKey: string; readonly signal: AbortSignal },
) => Promise<{ readonly id: string }>

export interface ResendOptions {
  readonly key: string
  /** Such as `Acme <agents@acme.example>`. */
  readonly from: string
  /** `https://api.resend.com` by default. */
  readonly url?: string
}

export function resend({ key, from, url = 'https://api.resend.com' }: ResendOptions): SendEmail {
  return ({ about: _about, attachments = [], ...letter }, { idempotencyKey, signal }) => {
    const headers = { authorization: `Bearer ${key}`, 'idempotency-key': idempotencyKey }
    const files = attachments.map(({ filename, content }) => ({
      filename,
      content: Buffer.from(content).toString('base64'),
    }))
    const json = { from, ...letter, ...(files.length > 0 && { attachments: files }) }
    const call = { method: 'POST', url: new URL('/emails', url), headers, json, signal, isIdempotent: true } as const
    return callJson('Resend', call).catch((error: Error) => {
      // Status 400 or 422 means that this email is invalid, so it is not retried. Other errors, such as a rejected API
      // key, may be fixed later.
      throw /: 4(?:00|22) /.test(error.message) ? new RejectedError(error.message, { nonRetryable: true }) : error
    }) as Promise<{ readonly id: string }>
  }
}
