# One node with a simulated market. It needs a volume, but no Secrets.
replicas: 1
cluster:
  enabled: false
store:
  kind: embedded
config:
  feed:
    - kind: simulated
