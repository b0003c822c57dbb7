# The production set-up: a Deployment with PostgreSQL, autoscaling, TLS, tokens, delayed prices for visitors, and session records in a sink.
# Copy this file, and adapt the lines marked "yours". docs/kubernetes.md shows how to create the Secrets and the ConfigMaps that it names.
image:
  registry: registry.example.com            # yours
cluster:
  existingSecret: tickwire-cluster
  tls: {enabled: true, existingSecret: tickwire-mesh}
tls:
  existingSecret: tickwire-tls
store:
  kind: postgres
  existingSecret: tickwire-store
auth:
  keys:
    - {name: publisher, scopes: [publish], existingSecret: tickwire-keys, secretKey: publisher}
    - {name: operations, scopes: [admin], existingSecret: tickwire-keys, secretKey: operations}
  tokens:
    existingSecret: tickwire-tokens
secretFiles:
  - {name: database-ca, existingSecret: tickwire-store, secretKey: ca.crt}
  - {name: reports, existingSecret: tickwire-reports, secretKey: headers}
extraVolumes: [{name: instruments, configMap: {name: tickwire-instruments}}]
extraVolumeMounts: [{name: instruments, mountPath: /etc/instruments, readOnly: true}]
# An autoscaler can remove only nodes without volumes. In return, a pod that is killed loses its waiting delayed ticks and its unsent session records.
# To keep them, replace this line with `tickLog: {enabled: true}`.
temporaryLogs: true                         # yours

config:
  auth:
    # What the roles in your users' tokens grant.
    role:
      - {name: customer, entitlements: [NYSE]}                                               # yours
      - {name: professional, entitlements: [NYSE, NASDAQ], allow: ["book:*"], sessions: 3}   # yours
  # Anyone may read delayed prices.
  channel:
    - {pattern: "ticker:DELAYED.*", kind: ticker, join: anyone}
  topics: {built_in: [market, devices]}
  store:
    tls: {ca: /run/secrets/tickwire/files/database-ca}
  market:
    instruments: /etc/instruments/instruments.csv
    delay: {"*": 15m}
  # Both logs are in emptyDir volumes, whose size limits follow `bytes`.
  tick_log: {keep: 1h, bytes: 4GiB}
  sessions: {limit: 1, count: logins, bytes: 256MiB}
  sink:
    - kind: http
      what: sessions
      url: https://reports.example.com/sessions    # yours
      headers_file: /run/secrets/tickwire/files/reports
  limits:
    # If the network of the Gateway is wrong, all clients have its address, and the next line allows only a thousand of them.
    trusted_proxies: [10.0.0.0/8]           # yours
    connections_per_address: 1000

resources:
  requests: {cpu: "2", memory: 1Gi, ephemeral-storage: 10Gi}
  limits: {memory: 4Gi}
autoscaling:
  enabled: true
  minReplicas: 3
  maxReplicas: 12

# This policy blocks connections to exchanges. examples/live-feed-values.yaml adds a feed and the rule that it needs.
networkPolicy:
  enabled: true
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
  extraEgress:
    # The database, and the receiver of the session records.
    - ports: [{port: 5432, protocol: TCP}, {port: 443, protocol: TCP}]
      to: [{ipBlock: {cidr: 10.0.0.0/8}}]   # yours

podMonitor:
  enabled: true
prometheusRule:
  enabled: true
  runbookUrl: ""                            # where your operators read docs/runbook.md: each alert then links to its section
dashboards:
  enabled: true

# The Gateway needs a certificate for both host names. docs/load-balancers.md has the policies that some Gateways need for sockets.
httpRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways}]    # yours
  hostnames: [quotes.example.com]                      # yours
grpcRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways}]    # yours
  hostnames: [quotes-grpc.example.com]                 # yours
extraObjects:
  # The Gateway connects to the nodes with TLS, and verifies their certificate.
  - |
    apiVersion: gateway.networking.k8s.io/v1
    kind: BackendTLSPolicy
    metadata:
      name: {{ include "tickwire.fullname" . }}
      namespace: {{ .Release.Namespace }}
    spec:
      targetRefs: [{group: "", kind: Service, name: {{ include "tickwire.fullname" . }}}]
      validation:
        hostname: {{ include "tickwire.fullname" . }}.{{ .Release.Namespace }}.svc
        caCertificateRefs: [{group: "", kind: ConfigMap, name: tickwire-authority}]
