# For production: several zones, autoscaling, a NetworkPolicy and monitoring. Add your `image`, and create these Secrets:
#   kubectl create secret generic tickwire-cluster --from-literal=secret=$(openssl rand -hex 32)
#   kubectl create secret generic tickwire-keys --from-literal=publisher=$(openssl rand -hex 32) --from-literal=operations=$(openssl rand -hex 32)
#   kubectl create secret generic tickwire-tokens --from-literal=secret=$(openssl rand -hex 32)
# The routes need a Gateway with a certificate for both host names. docs/kubernetes.md has the policies that some Gateways need for sockets.
cluster:
  existingSecret: tickwire-cluster
auth:
  keys:
    - {name: publisher, scopes: [publish], existingSecret: tickwire-keys, secretKey: publisher}
    - {name: operations, scopes: [admin], existingSecret: tickwire-keys, secretKey: operations}
  tokens:
    existingSecret: tickwire-tokens
config:
  edition: 2027
  auth:
    anonymous: {read: false}                # clients need a token or a key
  limits:
    # The network of your Gateway. If it is wrong, all clients have the address of the Gateway, and the next line allows only a thousand of them.
    trusted_proxies: [10.0.0.0/8]
    connections_per_address: 1000
  channel:
    - {pattern: "ticker:*", kind: ticker, presence: true}
    - {pattern: "room:*", kind: room, broadcast: [new_msg], history: 50}
resources:
  requests: {cpu: "2", memory: 1Gi}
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
podMonitor:
  enabled: true
prometheusRule:
  enabled: true
  runbookUrl: ""                            # where your operators read docs/runbook.md: each alert then links to its section
dashboards:
  enabled: true
httpRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways}]
  hostnames: [quotes.example.com]
grpcRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways}]
  hostnames: [quotes-grpc.example.com]
