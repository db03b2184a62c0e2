# The image that deploy/container/Containerfile builds.
image: keystead
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# If the cluster assigns a range of user IDs to the namespace, as OpenShift does: the first ID of that range. Containers
# then run as users among its first 100 IDs, and with that first ID as their group. It cannot be changed later.
firstUserId: 0

# How many ConfigMaps with the domain's initial documents the pods mount. Only a restored, long-lived domain has more.
domainConfigMaps: 10
# How many Secrets with first files each pod mounts. Only a restore with a large identity store has more.
firstFilesSecrets: 1

database:
  # Replaces the --database of keystead init, if the same data has moved to another address. Without a password.
  url: ""
  # Existing Secrets with the password, and with the authority that has signed the server's certificate, unless that is a
  # public one. Pods pick up changes without a restart.
  passwordSecret: ""
  passwordKey: password
  authoritySecret: ""
  authorityKey: ca.crt
  # Without authoritySecret, the authority's certificate itself: --set-file takes a file.
  authority: ""

serviceAccount: {create: true, name: keystead, annotations: {}, labels: {}}
# The job that deletes the Secrets with the first files needs a Role. Without it, you must delete them yourself.
rbac: {create: true}

# For all pods. Each workload below, from modules to kmip, can have its own value instead. Labels are merged.
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Unless this has a podAntiAffinity, the pods of a workload prefer different nodes and zones.
affinity: {}
# A constraint without a labelSelector counts the pods of its workload.
topologySpreadConstraints: []
podLabels: {}

podAnnotations: {}

# Each workload also has annotations for its pods, env for its service, and config: fields of the service's
# configuration file (docs/reference/configuration.md), which replace the options of keystead init.

modules:
  # At first, the --modules of keystead init. A quorum must admit a change: see docs/how-to/kubernetes-operations.md#admit-pods.
  count: 2
  # Updates restart one module after another, beginning with the last one. Modules with a lower number than this are not updated.
  partition: 0
  # Volumes have root secrets and the audit trail. See docs/how-to/kubernetes.md before you take snapshots.
  storage: {size: 20Gi, storageClassName: ""}
  # Whether two modules may never share a node (required), or only if no other node is available (preferred).
  antiAffinity: preferred
  resources: {requests: {cpu: 500m, memory: 256Mi}, limits: {memory: 512Mi}}
  annotations: {}
  env: []
  config: {}

coordinator:
  # Without a size, an existing volume keeps its size and a new one gets 5Gi, enough for ten years of daily rotations.
  # "helm template" and Argo CD cannot tell these apart, and use 1Gi.
  storage: {size: "", storageClassName: ""}
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 2Gi}}
  annotations: {}
  env: []
  config: {}

authentication:
  # The second one takes over while the first one is down. An installation that began with version 0.2 has one.
  replicas: 2
  storage: {size: 1Gi, storageClassName: ""}
  resources: {requests: {cpu: 250m, memory: 128Mi}, limits: {memory: 512Mi}}
  annotations: {}
  env: []
  config: {}

# The front ends.
cryptography:
  replicas: 2
  resources: {requests: {cpu: 500m, memory: 128Mi}, limits: {memory: 512Mi}}
  annotations: {}
  env: []
  config: {}
  # A NodePort or LoadBalancer also takes externalTrafficPolicy. Local keeps the clients' addresses, and is a LoadBalancer's default.
  # Behind a load balancer that sends the PROXY protocol, list its addresses in trustedProxies, as under identity and kmip.
  service: {type: ClusterIP, port: 7600, annotations: {}, trustedProxies: []}

# The endpoint of AWS STS and AWS IAM. Unless keystead init was run with --identity, a quorum must admit it.
identity:
  enabled: false
  replicas: 2
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 256Mi}}
  annotations: {}
  env: []
  config: {}
  service: {type: ClusterIP, port: 7690, annotations: {}, trustedProxies: []}

# The KMIP service. Unless keystead init was run with --kmip, a quorum must admit it.
kmip:
  enabled: false
  replicas: 2
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}
  annotations: {}
  env: []
  config: {}
  service: {type: ClusterIP, port: 5696, annotations: {}, trustedProxies: []}

link:
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}

# Copies the audit trails to archives, and then removes old audit files from the volumes.
archiver:
  enabled: false
  # Each s3://BUCKET/PREFIX or syslog+tls://HOST:PORT. By default, the --audit-archive of keystead init.
  destinations: []
  config: {}
  # Secrets or configuration maps with environment variables, such as AWS_ACCESS_KEY_ID of a bucket.
  envFrom: []
  # A secret with the certificate of the buckets' private authority, as ca.crt.
  authoritySecret: ""
  resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 512Mi}}

# Fetches the keys of identity providers.
fetcher:
  enabled: false
  # The hosts that it may contact, as HOST or HOST:PORT. By default, the --issuer-host of keystead init.
  hosts: []
  # Certificates of private authorities that have signed those of identity providers: --set-file takes a file.
  authority: ""
  # The hosts at which this cluster's API server publishes its keys, as HOST or HOST:PORT. The fetcher then trusts the
  # cluster's authority, and sends a token of its service account to these hosts.
  clusterHosts: []
  # Bearer tokens for other providers, such as {hosts: [login.example], secret: NAME}. The secret has the key "token".
  tokens: []
  # Environment variables, such as HTTPS_PROXY and NO_PROXY.
  env: []
  resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 128Mi}}

# Lets accounts look up who used their keys.
events:
  enabled: false
  config: {}
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}

backup:
  # The target gets every change within seconds, and a tested full backup every day. It is either s3://BUCKET/PREFIX,
  # or pvc://CLAIM for the directory "keystead" on an existing claim, whose volume must outlive the cluster.
  target: ""
  # A secret with the bucket's credentials in s3.toml, as for --s3-settings, and with any ca_bundle that this file names.
  bucketSecret: keystead-bucket
  # This many full backups are always kept, and so are all of the last keepDays days.
  keep: 14
  keepDays: 14
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}

# A container in each pod serves the metrics of its processes at port 9464.
metrics:
  enabled: false
  # Objects for the Prometheus operator: one that finds these ports, and one with the alerts. Its labels select them.
  serviceMonitor: false
  labels: {}
  resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 128Mi}}

networkPolicy:
  enabled: true
  # Who may connect to the services for clients, as in the field "from" of a NetworkPolicy. Empty for everybody.
  clients: []
  # Where pods may connect: to the address range cidr, and to the peers in the list "to", as in a NetworkPolicy. If both
  # are empty, to any address. The port can be a list.
  dns: {cidr: "", to: [], port: 53}
  database: {cidr: "", to: [], port: 5432}
  archive: {cidr: "", to: [], port: 443}
  upload: {cidr: "", to: [], port: 443}
  issuers: {cidr: "", to: [], port: 443}
  # Who may read the metrics, as in the field "from" of a NetworkPolicy. Empty for everybody.
  prometheus: []

# Do not set this. It tells the templates whether "helm upgrade --reuse-values" has kept the defaults of an earlier chart.
valuesVersion: 0.13.0
