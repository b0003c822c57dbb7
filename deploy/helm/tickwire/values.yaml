# The values of the chart. README.md lists them in a table; docs/kubernetes.md shows how to use them.

# -- Values that a parent chart shares with its subcharts. This chart reads `imageRegistry` and `imagePullSecrets`.
global: {}

# -- Number of nodes, and the default of `config.cluster.expect`. Ignored with `autoscaling.enabled`.
replicas: 3

image:
  # -- Registry, without image name and tag. `global.imageRegistry` overrides it.
  registry: ""
  # -- Name of the image.
  repository: tickwire
  # -- Tag. The default is the `appVersion` of the chart.
  tag: ""
  # -- Digest (`sha256:…`). Overrides the tag.
  digest: ""
  # -- Pull policy.
  pullPolicy: IfNotPresent

# -- Names of Secrets with the credentials of a private registry.
imagePullSecrets: []
# -- Replaces the name of the chart in the names of all objects.
nameOverride: ""
# -- Replaces the full name of all objects.
fullnameOverride: ""
# -- Labels of all objects except pods, which have `podLabels`.
commonLabels: {}
# -- Annotations of the Deployments, or of the StatefulSets if the nodes have volumes.
deploymentAnnotations: {}

# -- Configuration of the server: all keys that `tickwire config default` lists, in the same tables. Helm refuses unknown keys and wrong types.
# For the settings that the values `cluster`, `edge`, `auth`, `tls`, `store`, `tickLog` and `drain` cover, use those values.
config: {}

# -- Restart the nodes one by one when the configuration changes. If `false`, the file in the running pods is updated after about a minute,
# and a node reads it at its next start or SIGHUP.
restartOnConfigChange: true

cluster:
  # -- Join the nodes into a cluster. If `false`, you can run only one node. Ignored with `edge.core`.
  enabled: true
  # -- Secret that all nodes share, at least 32 bytes. Required in a cluster:
  # `kubectl create secret generic tickwire-cluster --from-literal=secret=$(openssl rand -hex 32)`
  existingSecret: ""
  # -- Key to read from the Secret in `existingSecret`.
  secretKey: secret
  # -- Key of the previous secret, which nodes also accept while you rotate the secret.
  previousSecretKey: ""
  # -- Name of the cluster. Nodes connect only to nodes with the same name. The default is `NAMESPACE/NAME` of this release.
  name: ""
  # -- How nodes find each other. `dns`: SRV records of the headless Service. `kubernetes`: its EndpointSlices; the chart then creates a Role for the nodes.
  discovery: dns
  tls:
    # -- Mutual TLS, so that a node needs a certificate as well as the cluster secret. The secret alone encrypts the links too.
    enabled: false
    # -- Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must contain the name `NAME-headless.NAMESPACE.svc`.
    existingSecret: ""
    # -- cert-manager issuer that creates this certificate, instead of `existingSecret`: `{name: …, kind: Issuer}`.
    # It must use a private CA (`ca`, `vault`, …), not a public one.
    issuerRef: {}

# These values install an edge location: edge nodes that serve the data of a core cluster, which is a separate release. Put their other settings in `config.edge`.
edge:
  # -- URLs of the core cluster's gRPC port: `[https://quotes-grpc.example.com]`. Setting them makes this release an edge location, whose nodes do not form a cluster.
  core: []
  # -- Secret with the edge location's API key. The core cluster must list the same secret in `auth.keys`, with the scope `edge`.
  existingSecret: ""
  # -- Key to read from the Secret in `existingSecret`.
  secretKey: key
  ca:
    # -- Secret with the CA that signs the certificate of the core cluster. If empty, the nodes trust the system's CAs.
    existingSecret: ""
    # -- Key to read from the Secret in `existingSecret`.
    secretKey: ca.crt
  volume:
    # -- Give the edge location a volume for its queue, and for restarts during a network outage. The edge location is then a StatefulSet, and needs `replicas: 1`.
    enabled: false
    # -- Size of the volume, in `Mi`, `Gi` or `Ti`. To change it later, see "Enlarging volumes" in docs/kubernetes.md.
    size: 2Gi
    # -- Storage class of the volume. If empty, the default class of the Kubernetes cluster.
    storageClass: ""

auth:
  # -- API keys of publishers, operators and devices (without `scopes`), each in a Secret:
  # `{name: pricing, scopes: [publish], existingSecret: tickwire-keys, secretKey: pricing}`. To set an expiry time, add `expires: "2030-01-01T00:00:00Z"`.
  # A key without `scopes` reads only public topics and those in its list `allow`. The key of an edge location has `scopes: [edge]`, and the lists `allow`, `publish` and `devices`.
  # For a binary DTLS key, store its hexadecimal digits and add `pskEncoding: hex`.
  # To revoke a key without a rollout, replace its value in the Secret.
  keys: []
  tokens:
    # -- Secret that signs client tokens (HS256), at least 32 bytes. For other kinds of keys, use `config.auth.jwt`.
    # A new value takes effect without a rollout.
    existingSecret: ""
    # -- Key to read from the Secret in `existingSecret`.
    secretKey: secret

tls:
  # -- Secret of type `kubernetes.io/tls` for the public ports. If empty, terminate TLS in front of the nodes.
  existingSecret: ""

# Where the nodes persist prices and history, so that they survive a restart of all nodes.
store:
  # -- Where to persist data: `postgres`, `redis`, `embedded` (a volume for each node) or `none`. Required, except at an edge location.
  # With `embedded`, the nodes are a StatefulSet instead of a Deployment.
  kind: ""
  # -- Secret with the address of the database, for `postgres` and `redis`: `postgres://USER:PASSWORD@HOST/DATABASE` or
  # `rediss://USER:PASSWORD@HOST:PORT/NUMBER`. Each release needs its own database.
  existingSecret: ""
  # -- Key to read from the Secret in `existingSecret`.
  secretKey: url
  volume:
    # -- Size of the volume of each node, for `embedded`. The default holds the bars of about 70 busy symbols for a week, or of 14 for two years: see docs/capacity.md.
    # To change it later, see "Enlarging volumes" in docs/kubernetes.md.
    size: 1Gi
    # -- Storage class of the volumes, for `embedded`. If empty, the default class of the Kubernetes cluster.
    storageClass: ""

# The log of all quotes and trades, which sinks and delayed data read. Its other settings are in `config.tick_log`.
tickLog:
  # -- Give each node a persistent volume for its tick log, and for its session records unless the store has a volume.
  # The nodes are then a StatefulSet instead of a Deployment.
  enabled: false
  volume:
    # -- Size of the volume of each node, in `Mi`, `Gi` or `Ti`. To change it later, see "Enlarging volumes" in docs/kubernetes.md.
    size: 25Gi
    # -- Storage class of the volumes. If empty, the default class of the Kubernetes cluster.
    storageClass: ""

# -- Keep delayed ticks, session records and dead letters in an emptyDir if they have no persistent volume. The nodes can then be a Deployment, which an autoscaler can shrink,
# but a pod that is killed loses what it has not yet passed on.
temporaryLogs: false

# -- Passwords, tokens and certificates for feeds, sinks and the database: `{name: kafka, existingSecret: kafka-user, secretKey: password}`.
# Nodes read each one from `/run/secrets/tickwire/files/NAME`.
secretFiles: []

# How a node shuts down. The grace period of its pod is `preStopSeconds` plus `deadlineSeconds` plus 10 s.
drain:
  # -- How long a terminating node still accepts new clients. Services and load balancers need this time to notice.
  preStopSeconds: 10
  # -- Time over which the node then closes its sockets, so that clients do not all reconnect at once.
  spreadSeconds: 20
  # -- Time after which the node exits in any case.
  deadlineSeconds: 60

# The fields of a probe are merged over those of the chart. `exec`, `grpc` or `tcpSocket` replaces its `httpGet`, and `enabled: false` removes the probe.
# -- Overrides for the startup probe, for example `{failureThreshold: 300}` for a large store.
# @default -- `/startupz` every second, for at most 60 s; `/livez` at an edge location
startupProbe: {}
# -- Overrides for the liveness probe.
# @default -- `/livez` every 10 s with a timeout of 5 s; 3 failures restart the node
livenessProbe: {}
# -- Overrides for the readiness probe.
# @default -- `/readyz` every 5 s with a timeout of 2 s; 2 failures keep new clients away
readinessProbe: {}

# -- How a rollout replaces the nodes: the `strategy` of a Deployment, or the `updateStrategy` of a StatefulSet if the nodes have volumes.
# @default -- one node at a time; a Deployment starts the new node first (`maxSurge: 1`, `maxUnavailable: 0`)
updateStrategy: {}
# -- How long a new node must be ready before the next old one stops, so that clients reconnect only once in a rollout.
minReadySeconds: 10

# A second Deployment or StatefulSet with another version, in the same cluster and behind the same Services.
canary:
  # -- Number of canary nodes. Clients are spread over all nodes: one canary next to 9 other nodes gets a tenth of them.
  replicas: 0
  image:
    # -- Tag of the other version.
    tag: ""
    # -- Digest of the other version, instead of the tag.
    digest: ""
  # -- Configuration of the canary nodes only, merged over `config`. Helm does not check it, because the other version can have other settings.
  config: {}

service:
  # -- Type of the Service for clients.
  type: ClusterIP
  # -- Port of sockets and the HTTP API.
  port: 4000
  # -- Port of the gRPC API.
  grpcPort: 4001
  # -- Port for MQTT clients without TLS, usually 1883. 0 turns it off.
  mqttPort: 0
  # -- Port for MQTT clients with TLS, usually 8883. It needs `tls.existingSecret`. 0 turns it off.
  mqttsPort: 0
  # -- Port for CoAP clients without encryption, usually 5683: TCP on this Service, and UDP on the Service of `udpService`. 0 turns it off.
  coapPort: 0
  # -- Port for CoAP clients with encryption, usually 5684: DTLS on the Service of `udpService`, and with `tls.existingSecret` also TLS on this one. 0 turns it off.
  coapsPort: 0
  # -- Protocol of `port`, for Gateways. If empty: `kubernetes.io/ws`, or `kubernetes.io/wss` if the nodes use TLS. GKE expects `HTTP` or `HTTPS`.
  appProtocol: ""
  # -- Protocol of `grpcPort`, for Gateways. If empty: `kubernetes.io/h2c`, or `https` if the nodes use TLS. GKE then expects `HTTP2`.
  grpcAppProtocol: ""
  # -- Annotations, for example for the load balancer of a cloud provider. If they switch on the PROXY protocol of AWS, the chart sets
  # `config.mqtt.proxy_protocol`.
  annotations: {}
  # -- Load balancer class, for type `LoadBalancer`.
  loadBalancerClass: ""
  # -- Fixed node ports, for types `LoadBalancer` and `NodePort`: `{http: 30400, grpc: 30401, mqtt: 30402, mqtts: 30403, coap: 30404, coaps: 30405}`
  nodePorts: {}
  # -- `Local` preserves client addresses, for types `LoadBalancer` and `NodePort`.
  externalTrafficPolicy: ""
  # -- `PreferSameZone` keeps traffic within a zone if the zone has nodes. Sockets are long-lived: if most clients are in one zone, the nodes there fill up while others stay empty.
  # For Kubernetes before 1.34, the chart uses the older name `PreferClose`.
  trafficDistribution: ""
  # -- Networks that may connect, for type `LoadBalancer`.
  loadBalancerSourceRanges: []

# The Service NAME-udp, which exists with `service.coapPort` or `service.coapsPort`. Many load balancers cannot serve TCP and UDP together.
udpService:
  # -- Type of the Service for CoAP over UDP and DTLS. It takes only its ports from `service`.
  type: ClusterIP
  # -- Annotations, for example for the load balancer of a cloud provider. Do not switch on the PROXY protocol.
  annotations: {}
  # -- Load balancer class, for type `LoadBalancer`.
  loadBalancerClass: ""
  # -- Fixed node ports, for types `LoadBalancer` and `NodePort`: `{coap: 30683, coaps: 30684}`
  nodePorts: {}
  # -- `Local` preserves client addresses, for types `LoadBalancer` and `NodePort`.
  externalTrafficPolicy: ""
  # -- Networks that may send, for type `LoadBalancer`.
  loadBalancerSourceRanges: []

app:
  # -- Custom TCP listeners of an image with custom code: `[{name: gateway, port: 7000}]`. `name` is the name in `App::port`. An entry can also have `tls: true`,
  # a `servicePort` (by default `port`) and a `nodePort`. The program's own settings belong in `config.app`.
  ports: []

# -- `PreferDualStack` or `RequireDualStack`, for all Services.
ipFamilyPolicy: ""
# -- Address on which the nodes listen. Use `"[::]"` if pods have IPv6 addresses, with or without IPv4.
bindAddress: 0.0.0.0

ingress:
  # -- Create an Ingress for sockets and the HTTP API. For a new installation, prefer `httpRoute`.
  enabled: false
  # -- Ingress class.
  className: ""
  # -- Annotations. The defaults are for ingress-nginx, which has been retired. They make it keep sockets that are silent for a minute, as in hidden browser tabs, and accept requests
  # up to the size of `limits.body_bytes`. docs/load-balancers.md has settings for other controllers.
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    nginx.ingress.kubernetes.io/proxy-read-timeout: "120"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "120"
  # -- Host names.
  hosts: []
  # -- Secret with the certificate of these hosts.
  tlsSecret: ""

httpRoute:
  # -- Create an HTTPRoute of the Gateway API for sockets and the HTTP API.
  enabled: false
  # -- Gateways to attach the route to: `{name: …, namespace: …, sectionName: …}`.
  parentRefs: []
  # -- Host names. If empty, the route uses the host names of the Gateway.
  hostnames: []
  # -- Time limits of requests. 0s means none, because a socket is a single request that can last for days. Some Gateways refuse this field, for example
  # that of GKE: set it to `null`, and create the policy in docs/kubernetes.md.
  timeouts:
    request: 0s
    backendRequest: 0s
  # -- Annotations.
  annotations: {}

grpcRoute:
  # -- Create a GRPCRoute of the Gateway API for the gRPC API.
  enabled: false
  # -- Gateways to attach the route to: `{name: …, namespace: …, sectionName: …}`.
  parentRefs: []
  # -- Host names. Use different names from those in `httpRoute`, or another listener: a Gateway may accept only one of two routes for the same name.
  hostnames: []
  # -- Annotations.
  annotations: {}

# -- Resource requests and limits. Without a CPU limit, a node starts a thread for every core of its machine; `config.runtime.workers` changes that.
resources:
  requests:
    cpu: 500m
    memory: 256Mi
  limits:
    memory: 1Gi

autoscaling:
  # -- Adjust the number of nodes to the load.
  enabled: false
  # -- Minimum number of nodes.
  minReplicas: 3
  # -- Maximum number of nodes.
  maxReplicas: 12
  # -- Target number of open sockets for each node (`tickwire_connections`). 0 turns this metric off.
  connections: 20000
  # -- (int) Target delivery lag in milliseconds: the 99th percentile (`tickwire_delivery_lag_p99_seconds`), which the rules of `prometheusRule` record.
  # 0 turns this metric off.
  # @default -- 100 with `prometheusRule.enabled`, otherwise 0
  lagMillis:
  # -- Additional metrics in the format of a HorizontalPodAutoscaler. With `keda`, additional triggers of a ScaledObject.
  metrics: []
  # -- Speed of scaling. The clients of a removed node must reconnect, so the defaults remove one node at a time, after ten minutes of low load.
  # Nodes with volumes are removed only if you set `scaleDown.selectPolicy`.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 0
      policies:
        - {type: Pods, value: 2, periodSeconds: 60}
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - {type: Pods, value: 1, periodSeconds: 300}
  keda:
    # -- URL of Prometheus. KEDA queries it directly, without an adapter. The chart then creates a ScaledObject instead of a HorizontalPodAutoscaler.
    prometheus: ""
    # -- TriggerAuthentication that KEDA uses for Prometheus: `{name: …}`
    authenticationRef: {}
    # -- Additional settings of the Prometheus triggers, such as `authModes: bearer`, or `customHeaders` with a tenant.
    metadata: {}

podDisruptionBudget:
  # -- Allow at most one node at a time to be evicted. Created only if there can be several nodes.
  enabled: true

networkPolicy:
  # -- Create a NetworkPolicy. Only nodes can then reach the mesh ports, and the nodes can reach only the destinations that they need.
  enabled: false
  # -- Clients that may reach the public ports, in the format of `from` in a NetworkPolicy. If empty: everyone.
  clients: []
  # -- Clients that may reach the admin port, such as Prometheus. By default, every pod of the Kubernetes cluster. If empty: only `helm test`.
  monitoring:
    - namespaceSelector: {}
  # -- Additional destinations that the nodes may reach, such as feeds, sinks and `auth.jwt.jwks_url`. DNS, the other nodes and the ports in `edge.core` are always allowed. With
  # `cluster.discovery: kubernetes`, add the port of the Kubernetes API if it is not 443 or 6443.
  extraEgress: []

podMonitor:
  # -- Create a PodMonitor for the Prometheus Operator.
  enabled: false
  # -- Labels by which Prometheus selects it.
  labels: {}
  # -- Scrape interval. If empty, the default of Prometheus.
  interval: ""
  # -- Relabeling of the targets. By default, `instance` is the name of the pod, as in the label `peer` of the metrics.
  relabelings:
    - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
  # -- Relabeling of the metrics before they are stored.
  metricRelabelings: []

serviceMonitor:
  # -- Create a ServiceMonitor, if you cannot use a PodMonitor. Do not enable both: all metrics would count twice.
  enabled: false
  # -- Labels by which Prometheus selects it.
  labels: {}
  # -- Scrape interval. If empty, the default of Prometheus.
  interval: ""
  # -- Relabeling of the targets. By default, `instance` is the name of the pod, as in the label `peer` of the metrics.
  relabelings:
    - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
  # -- Relabeling of the metrics before they are stored.
  metricRelabelings: []

prometheusRule:
  # -- Create a PrometheusRule with the alerts and recording rules, for the Prometheus Operator.
  enabled: false
  # -- Labels by which Prometheus selects it.
  labels: {}
  # -- Address at which your operators read docs/runbook.md, for example in your copy of the repository. Each alert then links to its section in the
  # annotation `runbook_url`.
  runbookUrl: ""

dashboards:
  # -- Create ConfigMaps with Grafana dashboards. Grafana's sidecar finds them by their label.
  enabled: false
  # -- Labels for the sidecar.
  labels:
    grafana_dashboard: "1"
  # -- Annotations, for example the folder in Grafana: `grafana_folder: Tickwire`.
  annotations: {}

serviceAccount:
  # -- Create a ServiceAccount.
  create: true
  # -- Name of the ServiceAccount. If empty, the name of the release. With `create: false`, the name of an existing one.
  name: ""
  # -- Annotations.
  annotations: {}

# -- Spread the nodes over zones and machines if possible. The chart adds the label selector.
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway

# -- Labels of the pods.
podLabels: {}
# -- Annotations of the pods.
podAnnotations: {}
# -- Keep a classic sidecar of Istio running until the end of the drain. `proxy.istio.io/config` in `podAnnotations` is merged over this.
istio: false
# -- Leave out `runAsUser`, `runAsGroup` and `fsGroup` of `podSecurityContext`, so that OpenShift chooses them.
openShift: false
# -- Security context of the pods.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
# -- Security context of the containers.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# -- Priority class of the pods.
priorityClassName: ""
# -- Labels of the machines on which the pods may run.
nodeSelector: {}
# -- Tolerations of the pods.
tolerations: []
# -- Affinity of the pods.
affinity: {}
# -- Additional fields of the pod `spec`, such as `dnsConfig` or `runtimeClassName`.
podSpec: {}

# -- Additional environment variables of the container. `TICKWIRE_SECTION__KEY` sets a key of the configuration.
extraEnv: []
# -- Additional volumes.
extraVolumes: []
# -- Mounts of the additional volumes. Avoid `subPath`, because Kubernetes never updates a file that is mounted with it.
extraVolumeMounts: []
# -- Init containers.
initContainers: []
# -- Additional containers in the pods.
extraContainers: []
# -- Additional objects, as YAML or as a string that can contain templates.
extraObjects: []

test:
  # -- Let `helm test` check the release. The test joins a topic `ticker:…`, which `config.channel` must allow.
  enabled: true
  # -- URL that `helm test` connects to. The default is the Service. With `tls.existingSecret`, the certificate must then contain the name
  # `NAME.NAMESPACE.svc`, and the Secret must contain the CA as `ca.crt`.
  url: ""
  # -- Symbol that `helm test` joins, without publishing it. Set it at an edge location whose key does not allow `ticker:TICKWIRE.CHECK`.
  symbol: ""
  # -- Annotations of the test pod, for example to turn off the sidecar of a service mesh.
  annotations: {}
  # -- Additional environment variables of the test, such as `TICKWIRE_TOKEN` if joins need a token.
  extraEnv: []
