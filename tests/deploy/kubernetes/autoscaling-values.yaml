# Added to values.yaml: an autoscaler and a balance that need seconds instead of minutes.
autoscaling:
  enabled: true
  minReplicas: 2
  maxReplicas: 4
  connections: 250
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 10
      policies: [{type: Pods, value: 1, periodSeconds: 10}]
config:
  balance: {delay: 10s, interval: 1s, step: 0.1, tolerance: 0}
