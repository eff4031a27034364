image:
  # Build it from deploy/Dockerfile and push it to your registry.
  repository: corelane
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Every node is a broker. Its id is the index of its pod.
replicas: 3
# How many of the nodes, counted from the first, are also controllers. Fixed after the first install.
controllers: 3

# Fixed after the first install. Defaults to an id derived from the namespace and release name.
clusterId: ""
clusterDomain: cluster.local

# Broker configs, such as `log.retention.hours: 72`. They override those of the chart.
# Values cannot refer to the variables of `env`.
config: {}
# Further variables, in a container's format. KAFKA_* ones override `config`: use them for secrets.
env: []
# Further options of `corelane container`. They can refer to `env` as $(NAME).
extraArgs: []
# A Secret to mount at /etc/kafka/secrets, for key stores.
secretName: ""
# text or json.
logFormat: json

storage:
  size: 100Gi
  # Defaults to the cluster's default class.
  className: ""

# The CPU limit sets the number of shards. The memory limit includes the page cache.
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

# `required` keeps the nodes on different machines. `preferred` also fits a smaller cluster.
antiAffinity: preferred
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
podAnnotations: {}

# The pause between two restarts of a rolling update, in which the restarted node catches up.
minReadySeconds: 30
terminationGracePeriodSeconds: 120
