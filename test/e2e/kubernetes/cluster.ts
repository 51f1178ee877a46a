/**
 * A Kubernetes cluster of one machine, on a private host: etcd, the control plane with RBAC, the kubelet, containerd,
 * kube-proxy and CoreDNS. It does not enforce resource limits or network policies.
 */
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { image } from '../../support/containers/image.ts'
import { replaceDirectory, run, startDaemon, until } from '../../support/containers/private-host.ts'

export const clusterPrograms = [
  'etcd',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'kube-proxy',
  'kubelet',
  'kubectl',
  'coredns',
  'containerd',
  'ctr',
  '/usr/lib/cni/bridge',
]
export const zone = 'zone-a'

const gateway = '10.88.0.1'
const podSubnet = '10.88.0.0/24'
/** Enough for five pods, and for the volumes that the scenario replaces. */
const volumeCount = 16

export function kubectl(...args: string[]): Promise<string> {
  return run('kubectl', args)
}

export async function create(...objects: readonly object[]): Promise<void> {
  await run('kubectl', ['create', '--filename=-'], JSON.stringify({ apiVersion: 'v1', kind: 'List', items: objects }))
}

/** Starts the cluster with the image that Docker has. From then on, this process resolves and reaches its Services. */
export async function startCluster(work: string): Promise<void> {
  for (const path of ['/var/lib', '/var/log']) await replaceDirectory(work, path)
  await run('ip', ['link', 'add', 'cni0', 'address', '02:00:00:00:00:01', 'up', 'type', 'bridge'])
  await run('ip', ['address', 'add', `${gateway}/24`, 'dev', 'cni0'])
  await run('ip', ['route', 'add', 'default', 'dev', 'cni0'])
  await Promise.all([startControlPlane(work), startContainerd(work)])
  await startMachine(work)
  await startDns(work)
  for (let index = 0; index < volumeCount; index++) await mkdir(`/var/lib/volume-${index}`)
  await create(...Array.from({ length: volumeCount }, (_, index) => localVolume(`volume-${index}`)))
  await until('the machine is ready', () => kubectl('wait', '--for=condition=Ready', 'node/private-host'))
}

async function startControlPlane(work: string): Promise<void> {
  const token = randomUUID()
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
  await writeFile(join(work, 'accounts.key'), privateKey.export({ type: 'pkcs1', format: 'pem' }))
  await writeFile(join(work, 'users.csv'), `${token},admin,admin,system:masters\n`)
  const kubeconfig = {
    apiVersion: 'v1',
    kind: 'Config',
    'current-context': 'test',
    clusters: [
      { name: 'test', cluster: { server: `https://${gateway}:6443`, 'certificate-authority': 'certs/apiserver.crt' } },
    ],
    users: [{ name: 'admin', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
  }
  await writeFile(join(work, 'kubeconfig'), stringify(kubeconfig), { mode: 0o600 })
  Object.assign(process.env, { KUBECONFIG: join(work, 'kubeconfig'), KUBECACHEDIR: join(work, 'cache') })

  startDaemon(work, 'etcd', ['--data-dir=/run/etcd'])
  startDaemon(work, 'kube-apiserver', [
    '--etcd-servers=http://127.0.0.1:2379',
    '--cert-dir=certs',
    '--token-auth-file=users.csv',
    '--authorization-mode=RBAC',
    `--advertise-address=${gateway}`,
    '--service-cluster-ip-range=10.96.0.0/24',
    '--service-account-key-file=accounts.key',
    '--service-account-signing-key-file=accounts.key',
    '--service-account-issuer=test',
    // Copies a machine's zone to its pods, which is the default from Kubernetes 1.35 on.
    '--feature-gates=PodTopologyLabelsAdmission=true',
  ])
  await until('the API server is ready', () => kubectl('get', '--raw=/readyz'))
  const common = ['--kubeconfig=kubeconfig', '--leader-elect=false', '--secure-port=0']
  // The scheduler can miss that a claim was bound, and by default looks at the pod again only after five minutes.
  startDaemon(work, 'kube-scheduler', [...common, '--pod-max-in-unschedulable-pods-duration=10s'])
  startDaemon(work, 'kube-controller-manager', [
    ...common,
    '--root-ca-file=certs/apiserver.crt',
    '--service-account-private-key-file=accounts.key',
    '--flex-volume-plugin-dir=/var/lib/plugins',
  ])
}

async function startContainerd(work: string): Promise<void> {
  const ipam = { type: 'host-local', subnet: podSubnet, routes: [{ dst: '0.0.0.0/0' }] }
  const bridge = { type: 'bridge', bridge: 'cni0', isGateway: true, ipam }
  await mkdir(join(work, 'cni'))
  await writeFile(
    join(work, 'cni/pods.conflist'),
    JSON.stringify({ cniVersion: '0.4.0', name: 'pods', plugins: [bridge] }),
  )
  const config = `
    version = 2
    [plugins."io.containerd.internal.v1.opt"]
    path = "/var/lib/opt"
    [plugins."io.containerd.grpc.v1.cri"]
    sandbox_image = "pause:1"
    disable_cgroup = true
    disable_apparmor = true
    restrict_oom_score_adj = true
    cni = { bin_dir = "/usr/lib/cni", conf_dir = "${work}/cni" }`
  await writeFile(join(work, 'containerd.toml'), config)

  // Every pod needs an image that only waits.
  const wait = 'ENTRYPOINT ["sh", "-c", "trap exit TERM; sleep infinity & wait"]'
  await run('docker', ['build', '--tag=pause:1', '-'], `FROM ${image}\n${wait}`)
  startDaemon(work, 'containerd', ['--config=containerd.toml'])
  await until('containerd runs', () => run('ctr', ['version']))
  await run('sh', ['-c', `docker save ${image} pause:1 | ctr --namespace=k8s.io images import -`])
}

async function startMachine(work: string): Promise<void> {
  const kubelet = {
    apiVersion: 'kubelet.config.k8s.io/v1beta1',
    kind: 'KubeletConfiguration',
    containerRuntimeEndpoint: 'unix:///run/containerd/containerd.sock',
    clusterDNS: [gateway],
    clusterDomain: 'cluster.local',
    resolvConf: '',
    volumePluginDir: '/var/lib/plugins',
    // How soon a changed Secret reaches a pod.
    syncFrequency: '15s',
    authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
    authorization: { mode: 'AlwaysAllow' },
    // The kubelet must not manage the host's cgroups, kernel settings, memory or disk.
    cgroupsPerQOS: false,
    enforceNodeAllocatable: [],
    featureGates: { KubeletInUserNamespace: true },
    protectKernelDefaults: true,
    oomScoreAdj: 0,
    failSwapOn: false,
    localStorageCapacityIsolation: false,
    evictionHard: { 'memory.available': '1Mi' },
    imageGCHighThresholdPercent: 100,
  }
  await writeFile(join(work, 'kubelet.yaml'), stringify(kubelet))
  startDaemon(work, 'kubelet', [
    '--kubeconfig=kubeconfig',
    '--config=kubelet.yaml',
    `--node-ip=${gateway}`,
    `--node-labels=topology.kubernetes.io/zone=${zone}`,
  ])
  // Docker, which built the image, drops forwarded packets by default.
  await run('iptables', ['--policy', 'FORWARD', 'ACCEPT'])
  startDaemon(work, 'kube-proxy', [
    '--kubeconfig=kubeconfig',
    '--masquerade-all',
    '--conntrack-max-per-core=0',
    '--oom-score-adj=0',
  ])
}

async function startDns(work: string): Promise<void> {
  const corefile = `.:53 {
    bind ${gateway}
    kubernetes cluster.local {
      kubeconfig ${work}/kubeconfig test
    }
  }`
  await writeFile(join(work, 'Corefile'), corefile)
  startDaemon(work, 'coredns', [])
  await writeFile(join(work, 'resolv.conf'), `nameserver ${gateway}\n`)
}

function localVolume(name: string): object {
  const anyMachine = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'Exists' }] }
  return {
    apiVersion: 'v1',
    kind: 'PersistentVolume',
    metadata: { name },
    spec: {
      capacity: { storage: '8Gi' },
      accessModes: ['ReadWriteOnce'],
      local: { path: `/var/lib/${name}` },
      nodeAffinity: { required: { nodeSelectorTerms: [anyMachine] } },
    },
  }
}
