/**
 * An etcd member on each host, with its default sync and timeouts. The client speaks gRPC directly over `node:http2`:
 * the agents share the machine with the members, so the processor time of a gRPC library would count against etcd.
 */
import { once } from 'node:events'
import { connect, type ClientHttp2Session, type IncomingHttpHeaders } from 'node:http2'
import { join } from 'node:path'
import protobuf from 'protobufjs'
import { freePorts, Servers, spawnServer } from '../../coordination/deployment.ts'
import type { Bank, Teller } from '../../coordination/transfers.ts'
import { retryWhileStarting } from './program.ts'

/** The fields of etcd's rpc.proto that a transfer uses. Keys and values are bytes there, with the same encoding. */
const { root } = protobuf.parse(`
  syntax = "proto3";
  message KeyValue { int64 mod_revision = 3; string value = 5; }
  message RangeRequest { string key = 1; bool serializable = 7; }
  message RangeResponse { repeated KeyValue kvs = 2; }
  message PutRequest { string key = 1; string value = 2; }
  message RequestOp { RangeRequest request_range = 1; PutRequest request_put = 2; }
  message ResponseOp { RangeResponse response_range = 1; }
  message Compare { int32 target = 2; string key = 3; oneof target_union { int64 mod_revision = 6; } }
  message TxnRequest { repeated Compare compare = 1; repeated RequestOp success = 2; repeated RequestOp failure = 3; }
  message TxnResponse { bool succeeded = 2; repeated ResponseOp responses = 3; }
`)
const txnRequest = root.lookupType('TxnRequest')
const txnResponse = root.lookupType('TxnResponse')
/** `Compare.CompareTarget.MOD`. */
const modRevisionTarget = 2
/** A gRPC message follows a compression flag and its length. */
const prefixBytes = 5

interface KeyValue {
  readonly modRevision: protobuf.Long
  readonly value: string
}

interface TxnResponse {
  readonly succeeded: boolean
  readonly responses: readonly { readonly responseRange: { readonly kvs: readonly KeyValue[] } | null }[]
}

export async function startEtcdBank(stack: AsyncDisposableStack, dir: string, hostCount: number): Promise<Bank> {
  const servers = stack.use(await Servers.open(hostCount))
  const urlOf = (port: number): string => `http://127.0.0.1:${port}`
  const clientUrls = (await freePorts(hostCount)).map(urlOf)
  const peerUrls = servers.shaper.ports.map(urlOf)
  for (const [host, port] of servers.ports.entries()) {
    const flags = {
      name: host,
      'data-dir': join(dir, `etcd-${host}`),
      'listen-client-urls': clientUrls[host],
      'advertise-client-urls': clientUrls[host],
      'listen-peer-urls': urlOf(port),
      'initial-advertise-peer-urls': peerUrls[host],
      'initial-cluster': peerUrls.map((url, at) => `${at}=${url}`).join(),
      // The largest transfer reads 200 keys, and the default is 128.
      'max-txn-ops': 256,
      logger: 'zap',
      'log-level': 'error',
    }
    const args = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`)
    await servers.adopt(host, spawnServer('etcd', args))
  }
  const leader = await retryWhileStarting(async () => {
    const host = (await Promise.all(clientUrls.map(isLeader))).indexOf(true)
    if (host < 0) throw new Error('etcd has no leader')
    return host
  })
  return {
    name: 'etcd',
    hasGoals: false,
    delay: (delayMs) => servers.delay(delayMs),
    connect: (host) => connectTeller(clientUrls[(leader + host) % hostCount] as string),
  }
}

async function isLeader(url: string): Promise<boolean> {
  const response = await fetch(`${url}/metrics`, { signal: AbortSignal.timeout(5_000) })
  return /^etcd_server_is_leader 1$/m.test(await response.text())
}

async function connectTeller(url: string): Promise<Teller> {
  const session = connect(url)
  await once(session, 'connect')
  // The requests of a failed session fail too, and report the error.
  session.on('error', () => undefined)
  return {
    async transact(accounts, decide) {
      const reads = (serializable: boolean) => accounts.map((key) => ({ requestRange: { key, serializable } }))
      // As in Skein, the first read is local, and the commit detects whether it was stale.
      let response = await txn(session, { success: reads(true) })
      do {
        const entries = response.responses.map(({ responseRange }) => responseRange?.kvs[0])
        const balances = decide(entries.map((entry) => Number(entry?.value ?? 0)))
        response = await txn(session, {
          compare: accounts.map((key, at) => ({
            key,
            target: modRevisionTarget,
            modRevision: entries[at]?.modRevision ?? 0,
          })),
          success: balances.map((balance, at) => ({ requestPut: { key: accounts[at], value: String(balance) } })),
          // These save a retry its read, and make a transaction without writes linearizable.
          failure: reads(false),
        })
      } while (!response.succeeded)
    },
    [Symbol.asyncDispose]: () => Promise.resolve(session.close()),
  }
}

async function txn(session: ClientHttp2Session, request: object): Promise<TxnResponse> {
  const message = txnRequest.encode(request).finish()
  const prefix = Buffer.alloc(prefixBytes)
  prefix.writeUInt32BE(message.length, 1)
  const stream = session.request({
    ':method': 'POST',
    ':path': '/etcdserverpb.KV/Txn',
    'content-type': 'application/grpc',
    te: 'trailers',
  })
  const chunks: Buffer[] = []
  // The status is in the trailers, or in the headers of a response without a message.
  let status: IncomingHttpHeaders = {}
  for (const event of ['response', 'trailers']) stream.on(event, (headers: IncomingHttpHeaders) => (status = headers))
  stream.on('data', (chunk: Buffer) => chunks.push(chunk)).end(Buffer.concat([prefix, message]))
  await once(stream, 'close')
  if (status['grpc-status'] !== '0')
    throw new Error(`etcd transaction failed: ${String(status['grpc-message'] ?? 'no response')}`)
  return txnResponse.decode(Buffer.concat(chunks).subarray(prefixBytes)) as unknown as TxnResponse
}
