apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tickwire
  labels:
    app.kubernetes.io/name: tickwire
    app.kubernetes.io/instance: tickwire
spec:
  replicas: 3
  # A new node must be ready for a while before the next old one stops, so that clients reconnect only once in a rollout.
  minReadySeconds: 10
  serviceName: tickwire-headless
  # The nodes do not wait for each other. A rollout still replaces them one by one.
  podManagementPolicy: Parallel
  # Each node keeps its store in a volume, which outlives its pod. Kubernetes does not let you change these fields later.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
  selector:
    # The instance label distinguishes them from the pods of a Helm release in the same namespace.
    matchLabels:
      app.kubernetes.io/name: tickwire
      app.kubernetes.io/instance: tickwire
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tickwire
        app.kubernetes.io/instance: tickwire
    spec:
      automountServiceAccountToken: false
      # With service links, the Service "tickwire" would add TICKWIRE_PORT and similar variables to the environment.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 80
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: tickwire, app.kubernetes.io/instance: tickwire}}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: tickwire, app.kubernetes.io/instance: tickwire}}
      containers:
        - name: tickwire
          image: tickwire:0.8.0
          imagePullPolicy: IfNotPresent
          args: [serve, --config, /etc/tickwire/tickwire.toml]
          env:
            - name: TICKWIRE_NODE__ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Kubernetes 1.35 and later copy this label from the machine to its pods. In older versions it is empty.
            - name: TICKWIRE_NODE__ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: TICKWIRE_CLUSTER__ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: TICKWIRE_LISTEN__ADMIN, value: "0.0.0.0:4040"}
            - {name: TICKWIRE_LISTEN__GRPC, value: "0.0.0.0:4001"}
            - {name: TICKWIRE_LISTEN__HTTP, value: "0.0.0.0:4000"}
            - {name: TICKWIRE_LISTEN__MESH, value: "0.0.0.0:4100"}
          ports:
            - {name: http, containerPort: 4000}
            - {name: grpc, containerPort: 4001}
            - {name: admin, containerPort: 4040}
            # Gossip uses the same port over UDP. It is not listed, because `kubectl apply` merges ports by number and would drop one of the two.
            - {name: mesh, containerPort: 4100}
          # Only the readiness probe depends on other nodes: a restart would not bring them back.
          startupProbe:
            httpGet: {path: /startupz, port: admin}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop: {sleep: {seconds: 10}}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/tickwire, readOnly: true}
            - {name: secrets, mountPath: /run/secrets/tickwire, readOnly: true}
            - {name: state, mountPath: /var/lib/tickwire}
      volumes:
        - name: config
          configMap: {name: tickwire}
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: tickwire-cluster
                  items: [{key: secret, path: cluster/secret}]
