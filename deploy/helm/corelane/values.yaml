image:
  # Build it from deploy/Dockerfile and push it to your registry.
  repository: corelane
  # Defaults to the chart's appVersion. Quote a tag such as "1.10", which YAML reads as 1.1.
  tag: ""
  pullPolicy: IfNotPresent
  # Such as [{name: registry}].
  pullSecrets: []

# The number of brokers. A broker's id is the index of its pod.
# Run `corelane cluster decommission` before lowering this (docs/scaling.md).
replicas: 3
# Refuses to lower `replicas` while the removed brokers hold data. `auto` covers Helm's upgrades and
# rollbacks, `always` also renders the hook under `helm template` (Argo CD), and `never` omits it.
removalCheck: auto
# The number of controllers: the first brokers, unless dedicated. Fixed after the first install.
controllers: 3

# Runs the controllers in pods of their own, with ids from 9000.
dedicatedControllers:
  # Fixed after the first install.
  enabled: false
  # Overrides `config`.
  config: {}
  storage:
    size: 10Gi
    # Defaults to storage.className.
    className: ""
  resources:
    requests:
      cpu: 1
      memory: 2Gi
    limits:
      cpu: 1
      memory: 2Gi
  # These two default to those of the brokers.
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []

# Fixed after the first install. Defaults to an id derived from the namespace and release name.
clusterId: ""
clusterDomain: cluster.local

# Broker configs, such as `log.retention.hours: 72`. They override those of the chart.
# Values can refer to `env` as $(NAME). A reference to an undefined variable is an error.
config: {}
# Further variables, in a container's format. KAFKA_* ones override `config`.
env: []
# Further options of `corelane container`. They can refer to `env` as $(NAME).
extraArgs: []
# A Secret to mount at /etc/kafka/secrets, for key stores.
secretName: ""
# Further volumes and mounts, in a pod's format.
extraVolumes: []
extraVolumeMounts: []
# text or json.
logFormat: json

# Access from outside Kubernetes: the listener EXTERNAL, and one Service for each broker.
external:
  # The address of each broker, in the order of the pods: {host, port, annotations}. With NodePort,
  # `port` is the node port, and `host` defaults to the IPv4 address of the pod's machine.
  brokers: []
  # Required with `brokers`: SASL_SSL, SSL, SASL_PLAINTEXT or PLAINTEXT.
  protocol: ""
  # NodePort, LoadBalancer, or ClusterIP behind a gateway of your own.
  type: NodePort
  # Local preserves the clients' addresses, for ACLs and connection limits. With NodePort it needs
  # the default `host`.
  trafficPolicy: Cluster
  # The CIDR ranges that a LoadBalancer admits.
  sourceRanges: []
  # For every broker's Service.
  annotations: {}

storage:
  # Of each data volume. After you raise a size, run the commands that Helm prints.
  size: 100Gi
  # Defaults to the cluster's default class.
  className: ""
  # The data volumes of each broker. To raise it later, see docs/kubernetes.md.
  volumes: 1
  # With a size, the metadata log gets its own volume. Choose at the first install.
  metadata:
    size: ""
    # Defaults to storage.className.
    className: ""

# Sets broker.rack to a label of the pod's machine, and spreads the pods over that label.
rack:
  enabled: false
  nodeLabel: topology.kubernetes.io/zone
  # A ClusterRole that lets the service account get nodes. Without it, grant that yourself.
  createRole: true

serviceAccount:
  # `rack` also creates one, unless you name an existing account.
  create: false
  name: ""
  # For a cloud identity, such as eks.amazonaws.com/role-arn.
  annotations: {}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # Further fields of its endpoint, such as interval, basicAuth and tlsConfig.
  endpoint: {}

# The CPU limit sets the number of shards. The memory limit includes the page cache.
# The limits on tasks, locked memory and open files are the machine's (docs/containers.md).
resources:
  requests:
    cpu: 2
    memory: 4Gi
  limits:
    cpu: 2
    memory: 4Gi

# Most runtimes deny io_uring by default, and nodes then use epoll. To allow it, copy
# deploy/seccomp.json to /var/lib/kubelet/seccomp/corelane.json on every machine, and set
# `type: Localhost` and `localhostProfile: corelane.json`.
seccompProfile:
  type: RuntimeDefault
# Leaves the user, group and fsGroup (1000) to the platform, as OpenShift requires.
arbitraryUser: false
# Overrides fields of the pods' security context, such as runAsUser.
podSecurityContext: {}

# `required` keeps the nodes on different machines. `preferred` also fits a smaller cluster.
antiAffinity: preferred
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# For the pods, and for every object except the volume claims.
commonLabels: {}

# How long a restarted node runs before the next one stops. It must cover the DNS caches.
minReadySeconds: 30
# A deleted pod keeps serving until it can stop safely, but no longer than this. The last 120 s, or
# half if that is less, are for the shutdown.
terminationGracePeriodSeconds: 1800
