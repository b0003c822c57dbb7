# A site with devices: one edge node with a volume. Its core has the key in core-values.yaml.
replicas: 1
edge:
  core: [https://quotes.example.com:4001]
  existingSecret: tickwire-site
  ca: {existingSecret: core-authority}
  volume: {enabled: true}
service:
  mqttPort: 1883
config:
  edge:
    follow: ["ticker:*"]
networkPolicy:
  enabled: true
podMonitor:
  enabled: true
