apiVersion: v2
name: tickwire
description: Takes market quotes in and shows every subscribed client the newest one, over Phoenix Channels, server-sent events, gRPC and MQTT
type: application
# The chart and the server are released together, under one version.
version: 0.8.0
appVersion: 0.8.0
# The nodes need `preStop.sleep` for a clean shutdown. It exists since 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [websocket, phoenix, realtime, market-data, grpc, mqtt]
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/changes: |
    - kind: added
      description: The chart
