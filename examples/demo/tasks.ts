/**
 * The effects demo: a worker is killed after the bank has paid but before it can record that. Another node takes over,
 * and no customer is paid twice. If there is no way to verify the payment, the task is escalated to an operator.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { connect } from '../../packages/client/index.ts'
import { openWorld, type Task, type TaskWriter, type World, type WorldSpace } from '../../packages/world/index.ts'
import { durationText } from '../../src/base/readable.ts'
import type { CommandResult, Call } from '../../packages/cli/command.ts'
import { wrapText } from '../../packages/cli/help.ts'
import { cast, waitUntilSynced, sceneTimeoutMs, runDemo, type DemoResult, type DemoFleet, type Stage } from './stage.ts'

/** A worker is considered dead after this long without a heartbeat. */
const leaseMs = 2_000
const operator = 'eve'
const shop = 'shop'
/** Fits into every terminal. */
const columns = 74

interface Refund {
  readonly order: string
  readonly amount: number
}

/** One payment in the bank's ledger. */
interface Payment extends Refund {
  readonly receipt: string
  readonly key: string
  asked: number
}

interface RefundWorker<Tx extends TaskWriter> {
  readonly world: World<Tx>
  /** Pays through an endpoint that supports idempotency keys. */
  readonly refund: Task<Refund, unknown, Tx>
  /** Pays through an endpoint that does not. */
  readonly transfer: Task<Refund, unknown, Tx>
}

function defineWorker<Tx extends TaskWriter>(space: WorldSpace<Tx>, bank: string): RefundWorker<Tx> {
  const world = openWorld(space)
  const define = (name: string, keyForMs?: number) =>
    world.task(name, {
      key: ({ order }: Refund) => order,
      run: async (input, { idempotencyKey, signal }) => {
        const headers = { 'idempotency-key': idempotencyKey }
        const response = await fetch(`${bank}/${name}`, {
          method: 'POST',
          headers,
          body: JSON.stringify(input),
          signal,
        })
        if (!response.ok) throw new Error(`the bank answered ${response.status}`)
        return (await response.json()) as { readonly receipt: string }
      },
      once: { receipt: ({ receipt }) => receipt, ...(keyForMs !== undefined && { keyForMs }) },
      leaseMs,
    })
  return { world, refund: define('refund', 24 * 60 * 60_000), transfer: define('transfer') }
}

interface WorkerProcessOptions {
  readonly node: string
  readonly bank: string
}

/** The entry point of the worker that gets killed. It runs in its own process. */
export async function runWorkerProcess({ node, bank }: WorkerProcessOptions): Promise<void> {
  // Exit with the demo, however it ends.
  process.on('disconnect', () => process.exit())
  if (!process.connected) return
  const client = await connect({ node, agent: cast.cairo })
  await defineWorker(client.space(shop), bank).world.work()
}

function spawnWorker(options: WorkerProcessOptions): ChildProcess {
  const program = `import(${JSON.stringify(import.meta.url)}).then((it) => it.${runWorkerProcess.name}(${JSON.stringify(options)}))`
  return spawn(process.execPath, ['--eval', program], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
}

/** A fake bank. Its ledger of payments shows what really happened. */
export class Bank implements AsyncDisposable {
  readonly book: Payment[] = []
  url: string = ''
  /** Called after a payment is recorded and before the response is sent. */
  paid: () => void = () => undefined
  readonly #server = createServer((request, response) => {
    let body = ''
    request.setEncoding('utf8').on('data', (text: string) => (body += text))
    request.on('end', () => {
      const refund = JSON.parse(body) as Refund
      const { receipt } = this.#pay(request.url ?? '', String(request.headers['idempotency-key']), refund)
      response.end(JSON.stringify({ receipt }))
    })
  })

  static async open(): Promise<Bank> {
    const bank = new Bank()
    bank.#server.listen(0, '127.0.0.1')
    await once(bank.#server, 'listening')
    bank.url = `http://127.0.0.1:${(bank.#server.address() as AddressInfo).port}`
    return bank
  }

  #pay(url: string, key: string, refund: Refund): Payment {
    const existing = url === '/refund' ? this.book.find((payment) => payment.key === key) : undefined
    if (existing !== undefined) {
      existing.asked += 1
      return existing
    }
    const payment = { ...refund, key, receipt: `re_${this.book.length + 51}`, asked: 1 }
    this.book.push(payment)
    this.paid()
    return payment
  }

  of(order: string): readonly Payment[] {
    return this.book.filter((payment) => payment.order === order)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}

interface TaskDemoResult extends DemoResult {
  readonly book: readonly Payment[]
}

export function demoTasks(call: Call): Promise<CommandResult | undefined> {
  return runDemo(call, play)
}

interface Kill {
  readonly scene: string
  readonly order: string
  readonly add: () => Promise<unknown>
}

/** Lets the worker at cairo run a refund, and kills it before it receives the bank's response. */
async function killWhilePaying(stage: Stage, node: string, bank: Bank, { scene, order, add }: Kill): Promise<void> {
  const worker = spawnWorker({ node, bank: bank.url })
  const ended = once(worker, 'exit')
  try {
    bank.paid = () => worker.kill('SIGKILL')
    // The worker starts up while the user reads the scene.
    await stage.scene(scene)
    await add()
    await stage.until(() => worker.signalCode !== null || worker.exitCode !== null)
  } finally {
    worker.kill('SIGKILL')
    await ended
  }
  await stage.line(`cyd at cairo  takes the refund of order ${order}, and asks the bank to pay`)
  await stage.line(`the bank      pays, and writes ${bank.of(order)[0]?.receipt ?? 'nothing'} into its book`)
  await stage.line(`cyd           is killed at this moment (process ${worker.pid}), before it hears the answer`)
}

/** The scenes in which a refund happens once although its worker is killed. */
export async function refundOnce(stage: Stage, { nodes: { oslo, lima }, urls }: DemoFleet, bank: Bank): Promise<void> {
  const scene = 'A customer wants a refund for order 9. The bank pays, and the worker dies before it hears of it.'
  const { refund } = defineWorker(oslo.space(shop), bank.url)
  const add = () => refund.add({ order: '9', amount: 40 })
  await killWhilePaying(stage, urls.cairo, bank, { scene, order: '9', add })
  const idle = new AbortController()
  const working = defineWorker(lima.space(shop), bank.url).world.work({ signal: idle.signal })
  try {
    let receipt: string | undefined
    const tookMs = await stage.took(async () => {
      receipt = (await oslo.space(shop).tasks.get('refund/9', { waitMs: sceneTimeoutMs, signal: stage.stop }))?.receipt
    })
    await stage.line(
      `bob at lima   takes over, and asks the bank again after ${durationText(tookMs)}, with the key that cyd had used`,
    )
    await stage.line(`the bank      knows this key, pays nothing, and answers ${receipt}`)
    const [paid, again] = bank.of('9')
    const isOnce = paid?.asked === 2 && again === undefined && paid.receipt === receipt
    await stage.finding(isOnce, 'Order 9 was refunded once, and the shop has the receipt.')
  } finally {
    idle.abort()
    await working
  }
}

async function play(stage: Stage, scenery: DemoFleet): Promise<TaskDemoResult> {
  const { oslo, lima } = scenery.nodes
  await using bank = await Bank.open()
  await refundOnce(stage, scenery, bank)

  const scene = 'Another bank knows no keys: it would pay each request. It happens again, with order 10.'
  const { transfer } = defineWorker(oslo.space(shop), bank.url)
  const add = () => transfer.add({ order: '10', amount: 25 })
  await killWhilePaying(stage, scenery.urls.cairo, bank, { scene, order: '10', add })

  await stage.scene(
    'Nothing can tell now whether the bank has paid. So nobody asks it again, and a person has to look:',
  )
  const { tasks } = oslo.space(shop)
  const escalated = await tasks.get('transfer/10', { waitMs: sceneTimeoutMs, signal: stage.stop })
  await waitUntilSynced(stage, { oslo, lima })
  for (const line of wrapText(`${escalated?.id}: ${escalated?.says}`, columns)) await stage.line(`| ${line}`)
  const ids = [oslo, lima].map(async (node) => (await node.space(shop).tasks.get('transfer/10'))?.question?.conflict)
  const [id, same] = await Promise.all(ids)
  const isOne = escalated?.question?.why === 'unknown' && id !== undefined && id === same
  await stage.finding(isOne, 'It is one question, and every node has it.')
  const [payment] = bank.of('10')
  const answer = `done ${payment?.receipt}`
  const reason = 'it is in the book of the bank'
  await oslo.space(shop).as({ agent: operator, reason }).tasks.answer('transfer/10', answer)
  await stage.line(`${operator}           finds the payment in the book of the bank, and answers: ${answer}`)

  await stage.scene('The book of the bank, and what the shop has on record at lima:')
  await waitUntilSynced(stage, { oslo, lima })
  for (const { order, amount, receipt } of bank.book) {
    const task = await lima.space(shop).tasks.get(order === '9' ? 'refund/9' : 'transfer/10')
    const isSame = task?.state === 'done' && task.receipt === receipt
    await stage.finding(
      isSame,
      `order ${order.padEnd(3)} ${amount} refunded as ${receipt}    on record: ${task?.receipt}`,
    )
  }
  await stage.finding(
    bank.book.length === 2,
    'Two refunds for two orders: nothing was paid twice, and nothing was forgotten.',
  )
  return { well: stage.isWell, book: bank.book }
}
