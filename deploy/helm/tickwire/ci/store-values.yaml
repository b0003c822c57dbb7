# Each node saves the last values and bars of its symbols in a volume, so that they survive a restart of all nodes.
cluster:
  existingSecret: tickwire-cluster
auth:
  keys:
    - {name: publisher, scopes: [publish], existingSecret: tickwire-keys, secretKey: publisher}
    - {name: operations, scopes: [admin], existingSecret: tickwire-keys, secretKey: operations}
store:
  kind: embedded
  volume: {size: 20Gi}
