# The chart's defaults, with the two values that are required.
cluster:
  existingSecret: tickwire-cluster
store:
  kind: embedded
