/** Starts provisioning agents for paying customers, if the settings name a payment provider. */
import { resend, type SendLetter } from '../../world/systems/mail.ts'
import { Stripe } from '../../world/systems/stripe.ts'
import { Chat } from '../hire/chat.ts'
import { Provisioner, type ProvisionerOptions } from '../hire/hire.ts'
import { followPayments, listenForEvents } from '../hire/news.ts'
import { chatPrefix } from '../payment.ts'
import type { SpaceEntries } from './entries.ts'
import type { Secrets } from './secrets.ts'
import type { AgentsSettings } from './settings.ts'

interface ProvisioningOptions extends Pick<ProvisionerOptions, 'client' | 'space' | 'world' | 'olderHost'> {
  readonly entries: SpaceEntries
  readonly settings: AgentsSettings
  readonly secrets: Secrets
  readonly mail?: SendLetter | undefined
  readonly signal: AbortSignal
  readonly tell: (line: string) => void
}

/** Resolves once the tasks are defined, to the background loops that run until the signal aborts. */
export async function startProvisioning(options: ProvisioningOptions): Promise<Promise<void>[]> {
  const { secrets, signal, tell } = options
  const { stripe: account, mail } = options.settings.systems ?? {}
  if (account === undefined) return []
  const { key, payBack, webhook, url } = account
  const open = async (credential: typeof key): Promise<Stripe> =>
    new Stripe({ key: await secrets.credential(credential), ...(url !== undefined && { url }) })
  const stripe = await open(key)
  const provisioner = new Provisioner({
    ...options,
    stripe,
    payBack: payBack && (await open(payBack)),
    mail:
      options.mail ??
      (mail && resend({ from: mail.from, ...mail.resend, key: await secrets.credential(mail.resend.key) })),
  })
  const shared = {
    signal,
    tell,
    stripe,
    see: provisioner.see.bind(provisioner),
    look: provisioner.look.bind(provisioner),
  }
  if (webhook !== undefined) {
    const { port, host = '127.0.0.1', secret } = webhook
    const { space, entries } = options
    await entries.open(chatPrefix, signal, () => undefined)
    const signing = secret === undefined ? [] : (await secrets.credential(secret)).split(/\s+/)
    listenForEvents({ port, host }, signing, { ...shared, chat: new Chat(space, entries, signal) })
  }
  return [followPayments(shared)]
}
