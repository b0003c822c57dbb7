# Rules that must hold whatever else changes. Each one avoids a known problem of other charts.
suite: rules
chart: {version: 1.0.0, appVersion: 1.0.0}
release: {name: quotes, namespace: market}
set:
  cluster.existingSecret: tickwire-cluster
  store.kind: none
tests:
  - it: explains how to create a missing cluster secret
    template: nodes.yaml
    set: {cluster.existingSecret: ""}
    asserts:
      - failedTemplate:
          errorPattern: kubectl --namespace market create secret generic quotes-tickwire-cluster --from-literal=secret=

  - it: refuses several nodes without a cluster
    template: nodes.yaml
    set: {cluster.enabled: false}
    asserts:
      - failedTemplate: {errorPattern: "cluster.enabled=false allows only one node"}

  - it: sets no replicas with autoscaling
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {autoscaling.enabled: true}
    asserts:
      - notExists: {path: spec.replicas}

  - it: allows zero replicas
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {replicas: 0}
    asserts:
      - equal: {path: spec.replicas, value: 0}

  - it: computes the grace period from the drain settings
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {drain: {preStopSeconds: 30, deadlineSeconds: 300}}
    asserts:
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 340}
      - equal: {path: "spec.template.spec.containers[0].lifecycle.preStop.sleep.seconds", value: 30}

  - it: uses a different endpoint for each probe
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    asserts:
      - equal: {path: "spec.template.spec.containers[0].startupProbe.httpGet.path", value: /startupz}
      - equal: {path: "spec.template.spec.containers[0].livenessProbe.httpGet.path", value: /livez}
      - equal: {path: "spec.template.spec.containers[0].readinessProbe.httpGet.path", value: /readyz}

  - it: has no version in selectors, because they are immutable
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    asserts:
      - equal:
          path: spec.selector.matchLabels
          value: {app.kubernetes.io/name: tickwire, app.kubernetes.io/instance: quotes, app.kubernetes.io/component: node}

  - it: publishes unready nodes in the headless Service only
    template: services.yaml
    asserts:
      - {documentIndex: 0, notExists: {path: spec.publishNotReadyAddresses}}
      - {documentIndex: 1, equal: {path: spec.publishNotReadyAddresses, value: true}}
      - {documentIndex: 1, equal: {path: spec.clusterIP, value: None}}

  - it: creates no PodDisruptionBudget for a single node
    template: disruption.yaml
    set: {replicas: 1}
    asserts:
      - hasDocuments: {count: 0}

  - it: allows the eviction of one node at a time
    template: disruption.yaml
    asserts:
      - equal: {path: spec.maxUnavailable, value: 1}

  - it: has no permissions in the Kubernetes API by default
    template: access.yaml
    asserts:
      - hasDocuments: {count: 1}
      - equal: {path: automountServiceAccountToken, value: false}

  - it: may read EndpointSlices with discovery through Kubernetes
    templates: [access.yaml, nodes.yaml]
    set: {cluster.discovery: kubernetes}
    asserts:
      - template: access.yaml
        documentIndex: 1
        equal: {path: rules, value: [{apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}]}
      - template: nodes.yaml
        documentIndex: 1
        equal: {path: spec.template.spec.automountServiceAccountToken, value: true}

  - it: allows only nodes to reach the mesh ports
    template: networkpolicy.yaml
    set: {networkPolicy.enabled: true}
    asserts:
      - contains:
          path: spec.ingress
          content:
            ports: [{port: 4100, protocol: TCP}, {port: 4100, protocol: UDP}]
            from: [{podSelector: {matchLabels: {app.kubernetes.io/name: tickwire, app.kubernetes.io/instance: quotes}}}]
      - contains:
          path: spec.egress
          content: {ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]}

  - it: allows no monitoring clients if the list is empty
    template: networkpolicy.yaml
    set: {networkPolicy: {enabled: true, monitoring: []}, test.enabled: false}
    asserts:
      # One rule for clients and one for the other nodes.
      - lengthEqual: {path: spec.ingress, count: 2}

  - it: scrapes every node once with a ServiceMonitor
    template: monitoring.yaml
    set: {serviceMonitor.enabled: true}
    asserts:
      - equal: {path: "spec.selector.matchLabels['app.kubernetes.io/component']", value: mesh}

  - it: refuses PodMonitor and ServiceMonitor together
    template: nodes.yaml
    set: {serviceMonitor.enabled: true, podMonitor.enabled: true}
    asserts:
      - failedTemplate: {errorPattern: all metrics would count twice}

  - it: keeps secrets out of the ConfigMap
    template: nodes.yaml
    set: {config: {cluster: {secret: "not here"}}}
    asserts:
      - failedTemplate: {errorPattern: "config.cluster.secret: secrets do not belong in a ConfigMap; set cluster.existingSecret"}

  - it: runs a StatefulSet with a volume for each node if the store is embedded
    template: nodes.yaml
    documentIndex: 1
    set: {store: {kind: embedded, volume: {size: 5Gi, storageClass: fast}}}
    asserts:
      - isKind: {of: StatefulSet}
      - equal: {path: spec.serviceName, value: quotes-tickwire-headless}
      - equal: {path: spec.podManagementPolicy, value: Parallel}
      - equal: {path: spec.persistentVolumeClaimRetentionPolicy, value: {whenScaled: Retain, whenDeleted: Retain}}
      # No labels, because these fields are immutable.
      - equal:
          path: spec.volumeClaimTemplates
          value:
            - apiVersion: v1
              kind: PersistentVolumeClaim
              metadata: {name: state}
              spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 5Gi}}}
      - contains: {path: "spec.template.spec.containers[0].volumeMounts", content: {name: state, mountPath: /var/lib/tickwire}}
      - contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_STORE__PATH, value: /var/lib/tickwire}}
      - equal: {path: "spec.template.spec.containers[0].securityContext.readOnlyRootFilesystem", value: true}
      - equal: {path: spec.template.spec.securityContext.fsGroup, value: 65532}
      - notExists: {path: "spec.template.spec.topologySpreadConstraints[0].matchLabelKeys"}
  - it: uses the default storage class if none is set
    template: nodes.yaml
    documentIndex: 1
    set: {store.kind: embedded}
    asserts:
      - notExists: {path: "spec.volumeClaimTemplates[0].spec.storageClassName"}
  - it: scales the StatefulSet
    template: autoscaling.yaml
    set: {store.kind: embedded, autoscaling.enabled: true}
    asserts:
      - equal: {path: spec.scaleTargetRef.kind, value: StatefulSet}
  - it: scales the StatefulSet with KEDA
    template: autoscaling.yaml
    set: {store.kind: embedded, autoscaling: {enabled: true, keda: {prometheus: "http://prometheus:9090"}}}
    asserts:
      - equal: {path: spec.scaleTargetRef, value: {apiVersion: apps/v1, kind: StatefulSet, name: quotes-tickwire}}
  - it: refuses names that are too long for a StatefulSet
    template: nodes.yaml
    set: {store.kind: embedded, canary.replicas: 1, fullnameOverride: quotes-of-a-house-with-a-very-long-name-in-europe}
    asserts:
      - failedTemplate: {errorPattern: "is too long for the name of a StatefulSet"}

  - it: gives the tick log a volume beside that of the store
    template: nodes.yaml
    documentSelector: {path: kind, value: StatefulSet}
    set: {store.kind: embedded, tickLog: {enabled: true, volume: {size: 50Gi, storageClass: fast}}}
    asserts:
      - equal: {path: "spec.volumeClaimTemplates[0].metadata.name", value: state}
      - equal:
          path: spec.volumeClaimTemplates[1]
          value: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: ticks}, spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 50Gi}}}}
      - contains: {path: "spec.template.spec.containers[0].volumeMounts", content: {name: ticks, mountPath: /var/lib/ticks}}
  - it: lets the tick log use its whole volume
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {tickLog: {enabled: true, volume: {size: 10Gi}}}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: "\\[tick_log\\]\\npath = \"/var/lib/ticks/log\""}
  - it: refuses a sink without a volume for the tick log
    template: nodes.yaml
    set: {config.sink: [{kind: http, url: "http://clickhouse:8123/"}]}
    asserts:
      - failedTemplate: {errorPattern: Set tickLog.enabled=true}
  - it: needs no volume for a sink of bars
    template: nodes.yaml
    set: {config.sink: [{kind: http, what: bars, url: "http://clickhouse:8123/"}]}
    asserts:
      - notFailedTemplate: {}
  - it: refuses a feed that waits for a log that drops ticks
    template: nodes.yaml
    set: {tickLog.enabled: true, config.feed: [{kind: kafka, servers: ["kafka:9092"], topics: [quotes], ack: logged}]}
    asserts:
      - failedTemplate: {errorPattern: when_full=wait}
  - it: warns of session records that no sink takes out of their pod
    template: NOTES.txt
    set: {config.sessions.path: /var/lib/sessions, temporaryLogs: true}
    asserts:
      - matchRegexRaw: {pattern: "WARNING: the session records in /var/lib/sessions are deleted with their pod"}
  - it: warns of files that no volume provides
    template: NOTES.txt
    set:
      config: {market: {instruments: instruments.csv}, bars: {calendar: /own/hours.json}, feed: [{kind: replay, path: [/data/ticks]}]}
      extraVolumeMounts: [{name: own, mountPath: /own}]
    asserts:
      - matchRegexRaw: {pattern: "WARNING: no volume provides /data/ticks, instruments.csv. Unless"}
  - it: refuses two secret files with one name
    template: nodes.yaml
    set: {secretFiles: [{name: kafka, existingSecret: a, secretKey: b}, {name: kafka, existingSecret: c, secretKey: d}]}
    asserts:
      - failedTemplate: {errorPattern: secretFiles repeats the name "kafka"}

  - it: reads the address of a database from a Secret, and keeps the Deployment
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {store: {kind: redis, existingSecret: cache, secretKey: address}}
    asserts:
      - contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_STORE__KIND, value: redis}}
      - contains:
          path: "spec.template.spec.containers[0].env"
          content: {name: TICKWIRE_STORE__URL_FILE, value: /run/secrets/tickwire/store/url}
      - contains:
          path: "spec.template.spec.volumes[1].projected.sources"
          content: {secret: {name: cache, items: [{key: address, path: store/url}]}}
  - it: explains how to create the Secret with the address of a database
    template: nodes.yaml
    set: {store.kind: postgres}
    asserts:
      - failedTemplate:
          errorPattern: kubectl --namespace market create secret generic quotes-tickwire-store --from-literal=url='postgres://
  - it: refuses an address that no store uses
    template: nodes.yaml
    set: {store.existingSecret: database}
    asserts:
      - failedTemplate: {errorPattern: "store.existingSecret is not used with store.kind=none"}
  - it: warns if a NetworkPolicy blocks the database
    template: NOTES.txt
    set: {store: {kind: postgres, existingSecret: database}, networkPolicy.enabled: true}
    asserts:
      - matchRegexRaw: {pattern: "blocks the connections to the store"}
  - it: turns the server's default store off with store.kind=none, and says what that means
    templates: [nodes.yaml, NOTES.txt]
    asserts:
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_STORE__KIND, value: none}}
      - {template: NOTES.txt, matchRegexRaw: {pattern: "store.kind is none, so a restart of all nodes loses"}}
  - it: makes the operator choose a store
    template: nodes.yaml
    set: {store.kind: ""}
    asserts:
      - failedTemplate: {errorPattern: "Choose where the nodes keep prices and history"}
  - it: accepts a store that extraEnv chooses
    template: nodes.yaml
    set: {store.kind: "", extraEnv: [{name: TICKWIRE_STORE__KIND, value: postgres}]}
    asserts:
      - notFailedTemplate: {}

  - it: names the chart value for a key that config must not set
    template: nodes.yaml
    set: {config: {drain: {deadline: 5m}}}
    asserts:
      - failedTemplate: {errorPattern: "config.drain.deadline: set drain.deadlineSeconds"}

  - it: restarts the nodes when the configuration changes
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    asserts:
      - exists: {path: "spec.template.metadata.annotations['checksum/config']"}
  - it: does not restart the nodes with restartOnConfigChange=false
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {restartOnConfigChange: false}
    asserts:
      - notExists: {path: "spec.template.metadata.annotations['checksum/config']"}

  - it: uses the image digest and the registry of the parent chart
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set:
      global: {imageRegistry: registry.example.com, of-another-chart: 1}
      image.digest: sha256:0000000000000000000000000000000000000000000000000000000000000000
    asserts:
      - equal:
          path: "spec.template.spec.containers[0].image"
          value: registry.example.com/tickwire@sha256:0000000000000000000000000000000000000000000000000000000000000000

  - it: runs a canary in the same cluster and behind the same Services
    template: nodes.yaml
    documentIndex: 3
    set: {canary: {replicas: 1, image: {tag: 1.1.0}}}
    asserts:
      - equal: {path: metadata.name, value: quotes-tickwire-canary}
      - equal: {path: "spec.template.spec.containers[0].image", value: "tickwire:1.1.0"}
      - isSubset:
          path: spec.template.metadata.labels
          content: {app.kubernetes.io/name: tickwire, app.kubernetes.io/instance: quotes}

  - it: creates a ScaledObject instead of a HorizontalPodAutoscaler with KEDA
    template: autoscaling.yaml
    set: {autoscaling: {enabled: true, keda: {prometheus: "http://prometheus:9090"}}}
    asserts:
      - hasDocuments: {count: 1}
      - isKind: {of: ScaledObject}
      # An empty result from Prometheus must not count as zero clients.
      - equal: {path: "spec.triggers[0].metadata.ignoreNullValues", value: "false"}

  - it: passes authentication settings for Prometheus to KEDA
    template: autoscaling.yaml
    set:
      autoscaling:
        enabled: true
        keda: {prometheus: "https://prometheus", authenticationRef: {name: prometheus}, metadata: {authModes: bearer}}
    asserts:
      - equal: {path: "spec.triggers[0].authenticationRef", value: {name: prometheus}}
      - isSubset: {path: "spec.triggers[0].metadata", content: {serverAddress: "https://prometheus", authModes: bearer}}

  - it: does not scale by delivery lag if no rule records it
    template: autoscaling.yaml
    set: {autoscaling.enabled: true}
    asserts:
      - lengthEqual: {path: spec.metrics, count: 1}
      - equal: {path: "spec.metrics[0].pods.metric.name", value: tickwire_connections}
  - it: scales by delivery lag if prometheusRule records it
    template: autoscaling.yaml
    set: {autoscaling.enabled: true, prometheusRule.enabled: true}
    asserts:
      - equal:
          path: "spec.metrics[1].pods"
          value: {metric: {name: tickwire_delivery_lag_p99_seconds}, target: {type: AverageValue, averageValue: 100m}}
  - it: notes that another release must record the lag if prometheusRule is off
    template: NOTES.txt
    set: {autoscaling: {enabled: true, lagMillis: 50}}
    asserts:
      - matchRegexRaw: {pattern: "Another release must have these rules"}

  - it: lets the autoscaler remove no node with a volume
    template: autoscaling.yaml
    set: {autoscaling.enabled: true, tickLog.enabled: true}
    asserts:
      - equal: {path: spec.behavior.scaleDown.selectPolicy, value: Disabled}
  - it: keeps the policy that the values choose for nodes with volumes
    template: autoscaling.yaml
    set: {autoscaling: {enabled: true, behavior: {scaleDown: {selectPolicy: Max}}}, store.kind: embedded}
    asserts:
      - equal: {path: spec.behavior.scaleDown.selectPolicy, value: Max}
  - it: warns if the autoscaler removes nodes with volumes
    template: NOTES.txt
    set: {autoscaling: {enabled: true, behavior: {scaleDown: {selectPolicy: Max}}}, store.kind: embedded}
    asserts:
      - matchRegexRaw: {pattern: "tickwire cluster retire"}
      - matchRegexRaw: {pattern: "WARNING: the autoscaler removes nodes"}
  - it: keeps the sidecar of Istio until the end of the drain
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {istio: true, podAnnotations: {proxy.istio.io/config: "concurrency: 2"}}
    asserts:
      - equal:
          path: spec.template.metadata.annotations["proxy.istio.io/config"]
          value: '{"concurrency":2,"holdApplicationUntilProxyStarts":true,"terminationDrainDuration":"70s"}'

  - it: notes that nobody can publish yet and how to change that
    template: NOTES.txt
    asserts:
      - matchRegexRaw: {pattern: "there is no API key and no feed"}
      - matchRegexRaw: {pattern: "kubectl --namespace market create secret generic quotes-tickwire-keys"}

  - it: warns if everyone may publish
    template: NOTES.txt
    set: {config: {auth: {publish: open}}}
    asserts:
      - matchRegexRaw: {pattern: "WARNING: auth.publish is open"}
      - notMatchRegexRaw: {pattern: "there is no API key"}

  - it: sets the traffic distribution of the Service
    template: services.yaml
    documentSelector: {path: metadata.name, value: quotes-tickwire}
    set: {service.trafficDistribution: PreferSameZone}
    capabilities: {majorVersion: 1, minorVersion: 34}
    asserts:
      - equal: {path: spec.trafficDistribution, value: PreferSameZone}

  - it: uses the older name PreferClose before Kubernetes 1.34
    template: services.yaml
    documentSelector: {path: metadata.name, value: quotes-tickwire}
    set: {service.trafficDistribution: PreferSameZone}
    capabilities: {majorVersion: 1, minorVersion: 33}
    asserts:
      - equal: {path: spec.trafficDistribution, value: PreferClose}

  - it: refuses a drain deadline below the spread
    template: nodes.yaml
    set: {drain: {spreadSeconds: 120}}
    asserts:
      - failedTemplate: {errorPattern: "drain.deadlineSeconds \\(60\\) must be at least drain.spreadSeconds \\(120\\)"}

  - it: refuses autoscaling without a metric
    template: nodes.yaml
    set: {autoscaling: {enabled: true, connections: 0, lagMillis: 0}}
    asserts:
      - failedTemplate: {errorPattern: "autoscaling.enabled needs a metric"}

  - it: removes a default of the chart if its key is null
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {autoscaling.enabled: true, config: {limits: {max_connection_age: null}}, global: null}
    asserts:
      - notMatchRegex: {path: "data['tickwire.toml']", pattern: max_connection_age}

  - it: leaves sockets to the balance with autoscaling
    template: nodes.yaml
    set: {autoscaling.enabled: true}
    asserts:
      - documentIndex: 0
        matchRegex: {path: "data['tickwire.toml']", pattern: 'max_connection_age = "1h"'}
      - documentIndex: 0
        notMatchRegex: {path: "data['tickwire.toml']", pattern: balance}

  - it: creates a PodDisruptionBudget with autoscaling from a single node
    template: disruption.yaml
    set: {autoscaling: {enabled: true, minReplicas: 1}}
    asserts:
      - hasDocuments: {count: 1}

  - it: makes ingress-nginx use HTTPS if the nodes have a certificate
    template: routes.yaml
    set: {tls.existingSecret: public, ingress: {enabled: true, hosts: [quotes.example.com]}}
    asserts:
      - equal: {path: "metadata.annotations['nginx.ingress.kubernetes.io/backend-protocol']", value: HTTPS}

  - it: renders templates in extraObjects only if they are strings
    template: extra.yaml
    set:
      extraObjects:
        - {kind: PrometheusRule, summary: "{{ $labels.pod }}"}
        - "{kind: ConfigMap, name: '{{ .Release.Name }}'}"
    asserts:
      - {documentIndex: 0, equal: {path: summary, value: "{{ $labels.pod }}"}}
      - {documentIndex: 1, equal: {path: name, value: quotes}}

  - it: lets extraEnv replace variables of the chart
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {extraEnv: [{name: TICKWIRE_NODE__ID, value: mine}]}
    asserts:
      - equal: {path: "spec.template.spec.containers[0].env[?(@.name == 'TICKWIRE_NODE__ID')].value", value: mine}
      - lengthEqual: {path: "spec.template.spec.containers[0].env", count: 9}
  - it: lets test.extraEnv replace variables of the test
    template: tests/check.yaml
    set:
      auth.keys: [{name: pricing, scopes: [publish], existingSecret: keys, secretKey: pricing}]
      test.extraEnv: [{name: TICKWIRE_TOKEN, value: mine}]
    asserts:
      - equal:
          path: "spec.containers[0].env"
          value:
            - {name: TICKWIRE_KEY, valueFrom: {secretKeyRef: {name: keys, key: pricing}}}
            - {name: TICKWIRE_TOKEN, value: mine}

  - it: runs the test on machines where the nodes may run
    template: tests/check.yaml
    set:
      nodeSelector: {pool: quotes}
      tolerations: [{key: dedicated, operator: Exists}]
      affinity: {nodeAffinity: {any: thing}, podAntiAffinity: {that: "keeps nodes apart"}}
    asserts:
      - isSubset:
          path: spec
          content: {nodeSelector: {pool: quotes}, tolerations: [{key: dedicated, operator: Exists}], affinity: {nodeAffinity: {any: thing}}}

  - it: accepts null for tables and lists
    set:
      config: null
      canary: {replicas: 1, config: null}
      imagePullSecrets: null
      commonLabels: null
      extraEnv: null
      extraObjects: null
      topologySpreadConstraints: null
      autoscaling: {enabled: true, behavior: null}
      ingress: {enabled: true, hosts: [quotes.example.com], annotations: null}
      networkPolicy: {enabled: true, clients: null, monitoring: null, extraEgress: null}
      podMonitor: {enabled: true, labels: null, relabelings: null}
      service: {annotations: null, nodePorts: null}
      test.extraEnv: null
    asserts:
      - notFailedTemplate: {}
  - it: keeps its defaults if a table of config is null
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {config: {cluster: null, auth: null}}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: "secret_file = "}

  - it: quotes names that YAML would read as another type
    release: {name: "no", namespace: "42"}
    template: nodes.yaml
    set: {cluster.name: "prod #2", auth.keys: [{name: "42", scopes: [publish], existingSecret: "7", secretKey: "on"}]}
    asserts:
      - {documentIndex: 0, equal: {path: metadata.namespace, value: "42"}}
      - {documentIndex: 0, matchRegex: {path: "data['tickwire.toml']", pattern: 'name = "prod #2"'}}
      - {documentIndex: 0, matchRegex: {path: "data['tickwire.toml']", pattern: 'name = "42"'}}
      - {documentIndex: 1, equal: {path: "spec.template.metadata.labels['app.kubernetes.io/instance']", value: "no"}}

  - it: refuses pod labels that break the selector
    template: nodes.yaml
    set: {podLabels: {app.kubernetes.io/component: mine}}
    asserts:
      - failedTemplate: {errorPattern: podLabels}
  - it: accepts labels that the chart does not set
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {commonLabels: {app.kubernetes.io/part-of: market}}
    asserts:
      - equal: {path: "metadata.labels['app.kubernetes.io/part-of']", value: market}

  - it: lets a canary set its zone
    template: nodes.yaml
    documentIndex: 3
    set: {canary: {replicas: 1, config: {node: {zone: elsewhere}}}}
    asserts:
      - notContains: {path: "spec.template.spec.containers[0].env", any: true, content: {name: TICKWIRE_NODE__ZONE}}

  - it: uses the pod name as instance in Prometheus
    template: monitoring.yaml
    set: {podMonitor.enabled: true}
    asserts:
      - equal:
          path: "spec.podMetricsEndpoints[0].relabelings"
          value: [{sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}]

  - it: refuses a full image name as registry
    set: {image.registry: "registry.example.com/tickwire:0.3.0"}
    asserts:
      - failedTemplate: {errorPattern: registry}
  - it: accepts a registry with a port and a path
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {image: {registry: "registry.example.com:5000/team", repository: tickwire, tag: "1"}}
    asserts:
      - equal: {path: "spec.template.spec.containers[0].image", value: "registry.example.com:5000/team/tickwire:1"}

  - it: notes that a Gateway needs a BackendTLSPolicy
    template: NOTES.txt
    set: {tls.existingSecret: public, httpRoute: {enabled: true, parentRefs: [{name: public}]}}
    asserts:
      - matchRegexRaw: {pattern: BackendTLSPolicy}

  - it: sets no time limit for sockets behind a Gateway
    template: routes.yaml
    set: {httpRoute: {enabled: true, parentRefs: [{name: public}]}}
    asserts:
      - equal: {path: "spec.rules[0].timeouts", value: {request: 0s, backendRequest: 0s}}
  - it: leaves timeouts out for Gateways that refuse them
    template: routes.yaml
    set: {httpRoute: {enabled: true, parentRefs: [{name: public}], timeouts: null}}
    asserts:
      - notExists: {path: "spec.rules[0].timeouts"}
  - it: refuses a timeout that the Gateway API does not know
    template: nodes.yaml
    set: {httpRoute: {timeouts: {request: 1.5h}}}
    asserts:
      - failedTemplate: {errorPattern: request}

  - it: names the protocols of its ports as GKE expects them
    template: services.yaml
    documentIndex: 0
    set: {service: {appProtocol: HTTPS, grpcAppProtocol: HTTP2}, tls.existingSecret: public}
    asserts:
      - equal: {path: "spec.ports[0].appProtocol", value: HTTPS}
      - equal: {path: "spec.ports[1].appProtocol", value: HTTP2}

  - it: notes that IPv6 clients cannot reach nodes that listen on IPv4
    template: NOTES.txt
    set: {ipFamilyPolicy: PreferDualStack}
    asserts:
      - matchRegexRaw: {pattern: bindAddress}
  - it: has no such note if the nodes listen on both
    template: NOTES.txt
    set: {ipFamilyPolicy: PreferDualStack, bindAddress: "[::]"}
    asserts:
      - notMatchRegexRaw: {pattern: bindAddress}

  - it: refuses invalid Service names
    release: {name: quotes.v1}
    template: nodes.yaml
    asserts:
      - failedTemplate: {errorPattern: '"quotes.v1-tickwire" is not a valid name for a Service. Set fullnameOverride'}
  - it: accepts such a release with fullnameOverride
    release: {name: quotes.v1}
    set: {fullnameOverride: quotes}
    asserts:
      - notFailedTemplate: {}
  - it: gives subcharts different names even if the names are long
    release: {name: market-data-distribution-production-frankfurt-1}
    template: disruption.yaml
    set: {nameOverride: quotes-eu}
    asserts:
      - matchRegex: {path: metadata.name, pattern: "^market-data-distribution-production-frankfurt-[0-9a-f]{8}$"}

  - it: refuses replicas=null without autoscaling
    template: nodes.yaml
    set: {replicas: null}
    asserts:
      - failedTemplate: {errorPattern: replicas is null}

  - it: refuses equal Service ports
    template: nodes.yaml
    set: {service: {port: 443, grpcPort: 443}}
    asserts:
      - failedTemplate: {errorPattern: service.port and service.grpcPort are both 443}
  - it: refuses an MQTT port that is also another port
    template: nodes.yaml
    set: {service: {mqttPort: 8883, mqttsPort: 8883}, tls.existingSecret: public}
    asserts:
      - failedTemplate: {errorPattern: service.mqttPort and service.mqttsPort are both 8883}

  - it: opens no MQTT port by default
    templates: [nodes.yaml, services.yaml, networkpolicy.yaml]
    set: {networkPolicy.enabled: true}
    asserts:
      - template: nodes.yaml
        documentIndex: 1
        notContains: {path: "spec.template.spec.containers[0].env", any: true, content: {name: TICKWIRE_LISTEN__MQTT}}
      - template: nodes.yaml
        documentIndex: 1
        lengthEqual: {path: "spec.template.spec.containers[0].ports", count: 4}
      - {template: services.yaml, documentIndex: 0, lengthEqual: {path: spec.ports, count: 2}}
      - {template: networkpolicy.yaml, equal: {path: "spec.ingress[0].ports", value: [{port: http}, {port: grpc}]}}
  - it: opens both MQTT ports
    templates: [nodes.yaml, services.yaml, networkpolicy.yaml]
    set:
      networkPolicy.enabled: true
      service: {mqttPort: 11883, mqttsPort: 443, nodePorts: {mqtts: 30403}}
      tls.existingSecret: public
    asserts:
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_LISTEN__MQTT, value: "0.0.0.0:1883"}}
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_LISTEN__MQTTS, value: "0.0.0.0:8883"}}
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].ports", content: {name: mqtt, containerPort: 1883}}
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].ports", content: {name: mqtts, containerPort: 8883}}
      - template: services.yaml
        documentIndex: 0
        contains: {path: spec.ports, content: {name: mqtt, port: 11883, targetPort: mqtt}}
      - template: services.yaml
        documentIndex: 0
        contains: {path: spec.ports, content: {name: mqtts, port: 443, targetPort: mqtts, nodePort: 30403}}
      - {template: networkpolicy.yaml, equal: {path: "spec.ingress[0].ports", value: [{port: http}, {port: grpc}, {port: mqtt}, {port: mqtts}]}}
  - it: refuses MQTT with TLS if there is no certificate
    template: nodes.yaml
    set: {service.mqttsPort: 8883}
    asserts:
      - failedTemplate: {errorPattern: service.mqttsPort needs a certificate. Set tls.existingSecret}
  - it: accepts a certificate that config names
    template: nodes.yaml
    set: {service.mqttsPort: 8883, config: {listen: {tls: {cert: /tls/tls.crt, key: /tls/tls.key}}}}
    asserts:
      - notFailedTemplate: {}
  - it: names the chart value for the MQTT address
    template: nodes.yaml
    set: {config: {listen: {mqtt: "0.0.0.0:1883"}}}
    asserts:
      - failedTemplate: {errorPattern: "config.listen.mqtt: the ports of a pod are fixed; set service.mqttPort"}

  - it: has no UDP Service by default
    template: services.yaml
    asserts:
      - hasDocuments: {count: 2}
  - it: opens both CoAP ports for UDP and TCP, and lists each number once in the pod
    templates: [nodes.yaml, services.yaml, networkpolicy.yaml]
    set:
      networkPolicy.enabled: true
      service: {coapPort: 15683, coapsPort: 443, nodePorts: {coaps: 30405}}
      udpService: {type: NodePort, nodePorts: {coaps: 30684}}
      tls.existingSecret: public
    asserts:
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_LISTEN__COAP, value: "0.0.0.0:5683"}}
      - template: nodes.yaml
        documentIndex: 1
        equal:
          path: "spec.template.spec.containers[0].ports"
          value:
            - {name: http, containerPort: 4000}
            - {name: grpc, containerPort: 4001}
            - {name: coap, containerPort: 5683}
            - {name: coaps, containerPort: 5684}
            - {name: admin, containerPort: 4040}
            - {name: mesh, containerPort: 4100}
      - template: services.yaml
        documentIndex: 0
        contains: {path: spec.ports, content: {name: coap, port: 15683, targetPort: coap}}
      - template: services.yaml
        documentIndex: 0
        contains: {path: spec.ports, content: {name: coaps, port: 443, targetPort: coaps, nodePort: 30405}}
      - template: services.yaml
        documentIndex: 2
        isSubset:
          path: spec
          content:
            type: NodePort
            sessionAffinity: ClientIP
            ports:
              - {name: coap, protocol: UDP, port: 15683, targetPort: 5683}
              - {name: coaps, protocol: UDP, port: 443, targetPort: 5684, nodePort: 30684}
      - template: networkpolicy.yaml
        equal:
          path: "spec.ingress[0].ports"
          value: [{port: http}, {port: grpc}, {port: 5683, protocol: UDP}, {port: coap}, {port: 5684, protocol: UDP}, {port: coaps}]
  - it: opens only DTLS if there is no certificate
    templates: [nodes.yaml, services.yaml, networkpolicy.yaml]
    set: {networkPolicy.enabled: true, service: {port: 443, coapsPort: 443}}
    asserts:
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_LISTEN__COAPS, value: "0.0.0.0:5684"}}
      - {template: services.yaml, documentIndex: 0, lengthEqual: {path: spec.ports, count: 2}}
      - {template: services.yaml, documentIndex: 2, equal: {path: spec.ports, value: [{name: coaps, protocol: UDP, port: 443, targetPort: 5684}]}}
      - {template: networkpolicy.yaml, equal: {path: "spec.ingress[0].ports", value: [{port: http}, {port: grpc}, {port: 5684, protocol: UDP}]}}
  - it: does not publish UDP with the load balancer of the other ports, which may be internal
    templates: [services.yaml, NOTES.txt]
    set: {service: {type: LoadBalancer, coapsPort: 5684, annotations: {networking.gke.io/load-balancer-type: Internal}}}
    asserts:
      - {template: services.yaml, documentIndex: 2, equal: {path: spec.type, value: ClusterIP}}
      - {template: NOTES.txt, matchRegexRaw: {pattern: set udpService.type}}
  - it: accepts the keys of devices, and of programs that command them
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set:
      auth.keys:
        - {name: meter-7, existingSecret: keys, secretKey: meter-7}
        - {name: control, scopes: [devices], existingSecret: keys, secretKey: control}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: '(?s)name = "meter-7"\nsecret_file.*name = "control"\nscopes = \["devices"\]'}
  - it: passes the encoding of a binary key on
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {auth.keys: [{name: meter-8, existingSecret: keys, secretKey: meter-8, pskEncoding: hex}]}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: 'name = "meter-8"\npsk_encoding = "hex"'}
  - it: says that CoAP without encryption takes no logins
    template: NOTES.txt
    set: {service.coapPort: 5683}
    asserts:
      - matchRegexRaw: {pattern: service.coapPort serves only anonymous clients}
  - it: refuses equal CoAP ports
    template: nodes.yaml
    set: {service: {coapPort: 5683, coapsPort: 5683}}
    asserts:
      - failedTemplate: {errorPattern: service.coapPort and service.coapsPort are both 5683}
  - it: refuses a CoAP port that is also another TCP port
    template: nodes.yaml
    set: {service: {port: 443, coapsPort: 443}, tls.existingSecret: public}
    asserts:
      - failedTemplate: {errorPattern: service.port and service.coapsPort are both 443}
  - it: refuses the PROXY protocol for UDP
    template: nodes.yaml
    set: {service.coapsPort: 5684, udpService: {annotations: {service.beta.kubernetes.io/aws-load-balancer-proxy-protocol: "*"}}}
    asserts:
      - failedTemplate: {errorPattern: nodes read its header only over TCP}
  - it: lets CoAP over TCP read the PROXY header
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set:
      service: {coapPort: 5683, annotations: {service.beta.kubernetes.io/aws-load-balancer-proxy-protocol: "*"}}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: "proxy_protocol = true"}
  - it: names the chart value for the CoAP address
    template: nodes.yaml
    set: {config: {listen: {coap: "0.0.0.0:5683"}}}
    asserts:
      - failedTemplate: {errorPattern: "config.listen.coap: the ports of a pod are fixed; set service.coapPort"}
  - it: leaves port 5683 to own code while CoAP is off
    template: nodes.yaml
    set: {app.ports: [{name: gateway, port: 5683}]}
    asserts:
      - notFailedTemplate: {}
  - it: refuses a port of own code that CoAP uses
    template: nodes.yaml
    set: {service.coapPort: 15683, app.ports: [{name: gateway, port: 5683}]}
    asserts:
      - failedTemplate: {errorPattern: "port is 5683, which the node or another entry uses"}

  - it: opens the ports of own code
    templates: [nodes.yaml, services.yaml, networkpolicy.yaml]
    set:
      networkPolicy.enabled: true
      tls.existingSecret: public
      app.ports:
        - {name: gateway, port: 7000}
        - {name: meter_v2, port: 7001}
        - {name: gateway, port: 7443, tls: true, servicePort: 443, nodePort: 30443}
    asserts:
      - template: nodes.yaml
        documentIndex: 0
        matchRegex:
          path: "data['tickwire.toml']"
          pattern: '\[listen.app\]\ngateway = "0.0.0.0:7000"\nmeter_v2 = "0.0.0.0:7001"\n\n\[listen.app_tls\]\ngateway = "0.0.0.0:7443"\n\n\[listen.tls\]'
      - template: nodes.yaml
        documentIndex: 1
        contains: {path: "spec.template.spec.containers[0].ports", content: {name: app-7443, containerPort: 7443}}
      - template: services.yaml
        documentIndex: 0
        contains: {path: spec.ports, content: {name: app-7000, port: 7000, targetPort: app-7000}}
      - template: services.yaml
        documentIndex: 0
        contains: {path: spec.ports, content: {name: app-7443, port: 443, targetPort: app-7443, nodePort: 30443}}
      - template: networkpolicy.yaml
        equal: {path: "spec.ingress[0].ports", value: [{port: http}, {port: grpc}, {port: app-7000}, {port: app-7001}, {port: app-7443}]}
  - it: refuses a port of own code that the node uses
    template: nodes.yaml
    set: {app.ports: [{name: gateway, port: 4040}]}
    asserts:
      - failedTemplate: {errorPattern: "app.ports\\[0\\].port is 4040, which the node or another entry uses"}
  - it: refuses a port of own code that the Service uses
    template: nodes.yaml
    set: {app.ports: [{name: gateway, port: 7000, servicePort: 4000}]}
    asserts:
      - failedTemplate: {errorPattern: "needs port 4000 of the Service"}
  - it: refuses two ports of own code with one name
    template: nodes.yaml
    set: {app.ports: [{name: gateway, port: 7000}, {name: gateway, port: 7001, tls: false}]}
    asserts:
      - failedTemplate: {errorPattern: "app.ports\\[1\\] repeats the name"}
  - it: refuses a port of own code with TLS if there is no certificate
    template: nodes.yaml
    set: {app.ports: [{name: gateway, port: 7443, tls: true}]}
    asserts:
      - failedTemplate: {errorPattern: "app.ports\\[0\\].tls needs a certificate"}
  - it: passes the settings of own code on
    template: nodes.yaml
    set: {config: {app: {desk: fx, limits: {orders: 5}}}}
    asserts:
      - documentIndex: 0
        matchRegex: {path: "data['tickwire.toml']", pattern: '\[app\]\ndesk = "fx"\n\n\[app.limits\]\norders = 5'}

  - it: lets KEDA take over the Deployment from the HorizontalPodAutoscaler
    template: autoscaling.yaml
    set: {autoscaling.enabled: true}
    asserts:
      - equal: {path: "metadata.annotations['validations.keda.sh/hpa-ownership']", value: "false"}

  - it: tests with a listed symbol and does not publish
    template: tests/check.yaml
    set:
      auth.keys: [{name: pricing, scopes: [publish], existingSecret: keys, secretKey: pricing}]
      config: {market: {symbols: listed, listed: [ACME, EURUSD]}}
    asserts:
      - contains: {path: "spec.containers[0].args", content: --symbol=ACME}
      - contains: {path: "spec.containers[0].args", content: --read-only}

  - it: merges the changes of a probe over its defaults
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set:
      startupProbe: {failureThreshold: 300}
      livenessProbe: {tcpSocket: {port: admin}}
      readinessProbe: {enabled: false}
    asserts:
      - equal: {path: "spec.template.spec.containers[0].startupProbe", value: {httpGet: {path: /startupz, port: admin}, periodSeconds: 1, failureThreshold: 300}}
      - equal: {path: "spec.template.spec.containers[0].livenessProbe", value: {tcpSocket: {port: admin}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3}}
      - notExists: {path: "spec.template.spec.containers[0].readinessProbe"}
  - it: refuses a threshold that Kubernetes allows only for readiness
    template: nodes.yaml
    set: {livenessProbe.successThreshold: 2}
    asserts:
      - failedTemplate: {errorPattern: livenessProbe.successThreshold must be 1}

  - it: stops no node early if only the surge is set
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {updateStrategy.rollingUpdate.maxSurge: 50%, minReadySeconds: 0}
    asserts:
      - equal: {path: spec.strategy, value: {type: RollingUpdate, rollingUpdate: {maxSurge: 50%, maxUnavailable: 0}}}
      - equal: {path: spec.minReadySeconds, value: 0}
  - it: has no limits of a rolling update with Recreate
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {updateStrategy.type: Recreate}
    asserts:
      - equal: {path: spec.strategy, value: {type: Recreate}}
  - it: gives a StatefulSet its update strategy
    template: nodes.yaml
    documentSelector: {path: kind, value: StatefulSet}
    set: {store.kind: embedded, updateStrategy.type: OnDelete}
    asserts:
      - equal: {path: spec.updateStrategy, value: {type: OnDelete}}
      - notExists: {path: spec.strategy}
  - it: refuses a strategy of a Deployment for a StatefulSet
    template: nodes.yaml
    set: {store.kind: embedded, updateStrategy.rollingUpdate.maxSurge: 1}
    asserts:
      - failedTemplate: {errorPattern: the nodes are a StatefulSet}
  - it: refuses a strategy of a StatefulSet for a Deployment
    template: nodes.yaml
    set: {updateStrategy.type: OnDelete}
    asserts:
      - failedTemplate: {errorPattern: The nodes are a Deployment}
  - it: refuses a rollout that can neither start nor stop a node
    template: nodes.yaml
    set: {updateStrategy.rollingUpdate.maxSurge: 0}
    asserts:
      - failedTemplate: {errorPattern: Set updateStrategy.rollingUpdate.maxUnavailable to 1}

  - it: routes gRPC to its port
    template: routes.yaml
    set: {grpcRoute: {enabled: true, parentRefs: [{name: public}]}, service.grpcPort: 9090}
    asserts:
      - isKind: {of: GRPCRoute}
      - equal: {path: "spec.rules[0].backendRefs", value: [{group: "", kind: Service, name: quotes-tickwire, port: 9090, weight: 1}]}
  - it: refuses a route for gRPC without a Gateway
    template: nodes.yaml
    set: {grpcRoute.enabled: true}
    asserts:
      - failedTemplate: {errorPattern: grpcRoute.enabled needs grpcRoute.parentRefs}
  - it: warns of two routes for one host name
    template: NOTES.txt
    set:
      httpRoute: {enabled: true, parentRefs: [{name: public}], hostnames: [quotes.example.com]}
      grpcRoute: {enabled: true, parentRefs: [{name: public}], hostnames: [quotes.example.com]}
    asserts:
      - matchRegexRaw: {pattern: httpRoute and grpcRoute share a host name}

  - it: lets MQTT read the PROXY header that an annotation of AWS switches on
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set:
      service: {mqttPort: 1883, annotations: {service.beta.kubernetes.io/aws-load-balancer-proxy-protocol: "*"}}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: "\\[mqtt\\]\\nproxy_protocol = true"}
  - it: lets MQTT read the PROXY header that an attribute of the target groups switches on
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set:
      service:
        mqttPort: 1883
        annotations: {service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: "preserve_client_ip.enabled=true,proxy_protocol_v2.enabled=true"}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: "proxy_protocol = true"}
  - it: expects no PROXY header without such an annotation
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {service.mqttPort: 1883}
    asserts:
      - notMatchRegex: {path: "data['tickwire.toml']", pattern: proxy_protocol}

  - it: writes the lists of a site's key
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    values: [../ci/core-values.yaml]
    asserts:
      - matchRegex:
          path: data['tickwire.toml']
          pattern: 'allow = \["ticker:\*"\]\ndevices = \["paris-\*"\]\nname = "paris"\npublish = \["plant/paris/\*"\]\nscopes = \["edge"\]'

  - it: refuses a site's key with another scope
    template: nodes.yaml
    set: {auth.keys: [{name: paris, scopes: [edge, admin], existingSecret: keys, secretKey: paris}]}
    asserts:
      - failedTemplate: {errorPattern: "Give the edge location its own key"}

  - it: refuses the lists of a site on another key
    template: nodes.yaml
    set: {auth.keys: [{name: meter, publish: ["plant/*"], existingSecret: keys, secretKey: meter}]}
    asserts:
      - failedTemplate: {errorPattern: "apply only to the key of an edge location"}

  - it: writes what a key without scopes may read
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {auth.keys: [{name: meter, allow: ["ticker:*"], existingSecret: keys, secretKey: meter}]}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: 'allow = \["ticker:\*"\]\nname = "meter"'}

  - it: gives the test the admin key, if there is one
    template: tests/check.yaml
    set: {auth.keys: [{name: operations, scopes: [admin], existingSecret: keys, secretKey: operations}]}
    asserts:
      - contains:
          path: "spec.containers[0].env"
          content: {name: TICKWIRE_ADMIN_KEY, valueFrom: {secretKeyRef: {name: keys, key: operations}}}

  - it: notes that the admin port needs a key
    template: NOTES.txt
    set: {auth.keys: [{name: pricing, scopes: [publish], existingSecret: keys, secretKey: pricing}]}
    asserts:
      - matchRegexRaw: {pattern: "the admin port serves only probes and metrics"}
