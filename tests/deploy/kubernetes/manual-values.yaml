# What the test adds to the manual's values.yaml: TLS, tokens, short delays, and symbols on all nodes.
cluster:
  discovery: kubernetes
  tls: {enabled: true, existingSecret: certificate}
tls: {existingSecret: certificate}
auth:
  tokens: {existingSecret: tickwire-tokens}
config:
  auth: {anonymous: {read: false}}
  market: {attract_max: 0}
store: {volume: {storageClass: expandable}}
tickLog: {volume: {storageClass: expandable}}
drain: {preStopSeconds: 3, spreadSeconds: 2, deadlineSeconds: 20}
readinessProbe: {periodSeconds: 1, failureThreshold: 10}
resources: {requests: {cpu: 100m, memory: 64Mi}}
