# docs/guides/kubernetes.md explains the chart.

# Required: the image of "make image", as the nodes pull it.
image: ""
imagePullSecrets: []

# Required: IP addresses of machines that run a sheep, three if there are so many.
addresses: []

# A Secret that has the cluster key as "cluster.key". If this is empty, the chart makes one.
keySecret: ""

# The machines that run the chart. Only their pods can use volumes.
nodeSelector: {}
tolerations: []

cluster:
  # Run a sheep on each machine. Without this, "addresses" and "keySecret" are those of a cluster outside.
  enabled: true
  # The directory of the store on each machine. Mount a drive there.
  store: /var/lib/sheepdog
  # The default of new volumes: copies, or DATA:PARITY. Only the first installation sets it.
  redundancy: "3"
  # How long the others wait for a sheep that was stopped in order or drained, before they rebuild its copies.
  maintenance: 30m
  # Let "kubectl drain" announce that maintenance, and take only one machine with a sheep at a time.
  guards: true
  # Further options of sheep.
  args: []

driver:
  name: csi.sheepdog.github.io
  kubeletDir: /var/lib/kubelet
  # With two controllers a volume leaves a lost machine even if one of them ran there.
  controllers: 2
  # NBD servers of a cluster outside, as HOST[:PORT] or unix:PATH. The PATH must be in nbdDir.
  nbd: []
  nbdDir: /run/sheepdog
  # Run sheepfs on each machine, for kernels without the module nbd.
  sheepfs: true
  nvme:
    # Serve the classes with the parameter "attach: nvme". A sheep then listens at port 4420 of its machine.
    enabled: false
    # The machines prove the secrets that "keySecret" has as "nvme.secrets".
    secrets: false

storageClass:
  # The chart makes none if this is empty.
  name: sheepdog
  default: false
  fsType: ext4
  parameters: {}

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.13.1
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  metadata: registry.k8s.io/sig-storage/csi-snapshot-metadata:v1.1.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.18.1

resources:
  sheep: {requests: {cpu: 100m, memory: 256Mi}}
  sheepfs: {requests: {cpu: 10m, memory: 64Mi}}
  driver: {requests: {cpu: 10m, memory: 32Mi}}
  sidecar: {requests: {cpu: 10m, memory: 32Mi}}
