# Turns on every template and sets every value that changes one.
global:
  imageRegistry: registry.example.com
  imagePullSecrets: [registry]
image:
  digest: sha256:0000000000000000000000000000000000000000000000000000000000000000
imagePullSecrets: [{name: another}, registry]
fullnameOverride: quotes
commonLabels: {team: quotes, release: quotes}
deploymentAnnotations: {example.com/owner: quotes}
restartOnConfigChange: false
cluster:
  existingSecret: tickwire-cluster
  previousSecretKey: previous
  name: quotes of the house
  discovery: kubernetes
  tls:
    enabled: true
    existingSecret: mesh
auth:
  keys:
    - {name: pricing-engine, scopes: [publish, admin], existingSecret: tickwire-keys, secretKey: pricing-engine, expires: "2100-01-01T00:00:00Z"}
  tokens:
    existingSecret: tickwire-tokens
tls:
  existingSecret: public
store: {kind: postgres, existingSecret: tickwire-store, secretKey: address}
drain: {preStopSeconds: 30, spreadSeconds: 60, deadlineSeconds: 120}
startupProbe: {failureThreshold: 300}
livenessProbe: {tcpSocket: {port: admin}}
readinessProbe: {httpGet: {path: "/readyz?verbose"}, successThreshold: 2}
updateStrategy: {rollingUpdate: {maxUnavailable: 1}}
minReadySeconds: 0
canary:
  replicas: 1
  image: {tag: 0.9.0}
  config:
    log: {level: debug}
config:
  node: {zone: somewhere}
  auth:
    anonymous: {read: false}
  market: {stale_after: 30s, ring: 1024}
  feed:
    - {kind: simulated, rate: 50, count: 10}
service:
  type: LoadBalancer
  port: 443
  mqttPort: 1883
  mqttsPort: 8883
  coapPort: 5683
  coapsPort: 5684
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-type: external
    service.beta.kubernetes.io/aws-load-balancer-proxy-protocol: "*"
  externalTrafficPolicy: Local
  trafficDistribution: PreferSameZone
  loadBalancerSourceRanges: [192.0.2.0/24]
  loadBalancerClass: example.com/public
  nodePorts: {http: 30400, grpc: 30401, mqtt: 30402, mqtts: 30403, coap: 30404, coaps: 30405}
  appProtocol: HTTPS
  grpcAppProtocol: HTTP2
udpService:
  type: LoadBalancer
  annotations: {service.beta.kubernetes.io/aws-load-balancer-type: external}
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: [192.0.2.0/24]
  loadBalancerClass: example.com/public
  nodePorts: {coap: 30683, coaps: 30684}
ipFamilyPolicy: PreferDualStack
bindAddress: "[::]"
ingress:
  enabled: true
  className: traefik
  hosts: [quotes.example.com]
  tlsSecret: quotes-example-com
httpRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways, sectionName: https}]
  hostnames: [quotes.example.com]
  annotations: {example.com/team: quotes}
  timeouts: {request: 24h, backendRequest: null}
grpcRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways, sectionName: https}]
  hostnames: [quotes-grpc.example.com]
  annotations: {example.com/team: quotes}
autoscaling:
  enabled: true
  metrics:
    - {type: cpu, metricType: Utilization, metadata: {value: "80"}}
  keda:
    prometheus: http://prometheus.monitoring:9090
    authenticationRef: {name: prometheus}
    metadata: {authModes: bearer}
networkPolicy:
  enabled: true
  clients: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}}]
  extraEgress: [{ports: [{port: 443, protocol: TCP}]}]
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
  interval: 15s
  metricRelabelings: [{sourceLabels: [__name__], regex: http_.*, action: drop}]
prometheusRule: {enabled: true, labels: {release: prometheus}, runbookUrl: "https://docs.example.com/runbook.md"}
dashboards: {enabled: true, annotations: {grafana_folder: Tickwire}}
serviceAccount: {annotations: {example.com/role: quotes}}
podLabels: {team: quotes}
podAnnotations: {example.com/owner: quotes}
priorityClassName: quotes
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: dedicated, value: quotes, effect: NoSchedule}]
affinity:
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, preference: {matchExpressions: [{key: disk, operator: In, values: [ssd]}]}}
podSpec: {dnsConfig: {options: [{name: ndots, value: "3"}]}}
extraEnv: [{name: RUST_BACKTRACE, value: "1"}]
extraVolumes: [{name: ticks, emptyDir: {}}]
extraVolumeMounts: [{name: ticks, mountPath: /ticks}]
initContainers:
  - {name: before, image: busybox, command: ["true"], securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
extraContainers:
  - {name: beside, image: busybox, command: [sleep, infinity], securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
extraObjects:
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: an-object}
  - |
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: "{{ .Release.Name }}-text"}
test:
  url: https://quotes.example.com
  extraEnv: [{name: TICKWIRE_TOKEN, valueFrom: {secretKeyRef: {name: tokens, key: test}}}]
