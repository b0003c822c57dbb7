# For clients and publishers.
apiVersion: v1
kind: Service
metadata:
  name: tickwire
  labels:
    app.kubernetes.io/name: tickwire
    app.kubernetes.io/instance: tickwire
spec:
  selector:
    app.kubernetes.io/name: tickwire
    app.kubernetes.io/instance: tickwire
  ports:
    - {name: http, port: 4000, targetPort: http, appProtocol: kubernetes.io/ws}
    - {name: grpc, port: 4001, targetPort: grpc, appProtocol: kubernetes.io/h2c}
---
# For discovery between nodes. Nodes must find each other before they are ready, so it also publishes unready nodes.
apiVersion: v1
kind: Service
metadata:
  name: tickwire-headless
  labels:
    app.kubernetes.io/name: tickwire
    app.kubernetes.io/instance: tickwire
    app.kubernetes.io/component: mesh
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tickwire
    app.kubernetes.io/instance: tickwire
  ports:
    - {name: admin, port: 4040, targetPort: admin, appProtocol: http}
    # The links are encrypted, so a service mesh must not parse them.
    - {name: mesh, port: 4100, targetPort: mesh, appProtocol: tcp}
