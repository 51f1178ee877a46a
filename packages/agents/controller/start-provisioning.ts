/** Starts provisioning agents for paying customers, if the settings name a payment provider. */
import { resend } from '../adapters/email.ts'
import { Stripe } from '../adapters/stripe.ts'
import type { SendEmail } from '../adapters/email.ts'
import { Provisioner, type ProvisionerOptions } from '../provisioning/workflow.ts'
import { hostLinkSecret, ResubscribeLinks } from '../provisioning/resubscribe-links.ts'
import { pollPayments, serveWebhook } from '../provisioning/stripe-webhooks.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'
import type { Secrets } from './secrets.ts'
import type { AgentsSettings } from './settings.ts'

interface ProvisioningOptions extends Pick<ProvisionerOptions, 'client' | 'author' | 'space' | 'worker'> {
  readonly entries: WatchedEntries
  readonly settings: AgentsSettings
  readonly secrets: Secrets
  /** The controller's private directory. */
  readonly folder: string
  readonly mail?: SendEmail | undefined
  readonly signal: AbortSignal
  readonly log: (line: string) => void
}

/**
 * Defines the provisioning tasks and starts tracking payments. Resolves to the promises of the background loops, which
 * run until the signal aborts.
 */
export async function startProvisioning(options: ProvisioningOptions): Promise<Promise<void>[]> {
  const { secrets, signal, log } = options
  const { stripe: account, mail } = options.settings.adapters ?? {}
  if (account === undefined) return []
  const { key, refundKey, linkSecret, webhook, url } = account
  const open = async (credential: typeof key): Promise<Stripe> =>
    new Stripe({ key: await secrets.credential(credential), ...(url !== undefined && { url }) })
  const stripe = await open(key)
  const shopSecret = await (linkSecret === undefined ? hostLinkSecret(options.folder) : secrets.credential(linkSecret))
  const provisioner = new Provisioner({
    ...options,
    stripe,
    links: new ResubscribeLinks(options.space, shopSecret),
    refunds: refundKey && (await open(refundKey)),
    mail:
      options.mail ??
      (mail && resend({ from: mail.from, ...mail.resend, key: await secrets.credential(mail.resend.key) })),
  })
  const shared = {
    signal,
    log,
    stripe,
    onSubscription: provisioner.onSubscription.bind(provisioner),
    onEvent: provisioner.onEvent.bind(provisioner),
  }
  // Serve the Stripe webhook only if its signing secret is configured, because no event could be verified without it.
  if (webhook?.secret !== undefined) {
    const { port, host = '127.0.0.1', secret } = webhook
    serveWebhook({ port, host }, (await secrets.credential(secret)).split(/\s+/), shared)
  }
  return [pollPayments(shared)]
}
