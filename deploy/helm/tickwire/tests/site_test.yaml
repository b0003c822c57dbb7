# A release with `edge.core`.
suite: sites
chart: {version: 1.0.0, appVersion: 1.0.0}
release: {name: paris, namespace: plant}
set:
  edge: {core: [https://core.example:4001], existingSecret: site}
tests:
  - it: is a Deployment with several nodes, whose only secret is the key
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    asserts:
      - equal: {path: spec.replicas, value: 3}
      - equal:
          path: spec.template.spec.volumes[1].projected.sources
          value: [{secret: {name: site, items: [{key: key, path: edge/key}]}}]
      - notContains: {path: "spec.template.spec.containers[0].ports", content: {name: mesh, containerPort: 4100}}
      - notContains: {path: "spec.template.spec.containers[0].env", content: {name: TICKWIRE_CLUSTER__ADVERTISE}, any: true}

  - it: is not restarted while it waits for the core
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    asserts:
      - equal: {path: "spec.template.spec.containers[0].startupProbe.httpGet.path", value: /livez}

  - it: ignores cluster.enabled
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {cluster.enabled: false}
    asserts:
      - equal: {path: spec.replicas, value: 3}

  - it: merges config.edge with its own settings, and has no cluster
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {config.edge.interval: 100ms}
    asserts:
      - matchRegex:
          path: data['tickwire.toml']
          pattern: '\[edge\]\ncore = \["https://core.example:4001"\]\ninterval = "100ms"\nkey_file = "/run/secrets/tickwire/edge/key"\n\n'
      - notMatchRegex: {path: "data['tickwire.toml']", pattern: cluster}

  - it: reads the CA from a Secret
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {edge.ca: {existingSecret: authority, secretKey: root.pem}}
    asserts:
      - contains:
          path: spec.template.spec.volumes[1].projected.sources
          content: {secret: {name: authority, items: [{key: root.pem, path: edge/ca.crt}]}}

  - it: has no headless Service
    template: services.yaml
    asserts:
      - hasDocuments: {count: 1}
      - notExists: {path: spec.clusterIP}

  - it: has no Role, whatever cluster.discovery says
    template: access.yaml
    set: {cluster.discovery: kubernetes}
    asserts:
      - hasDocuments: {count: 1}
      - isKind: {of: ServiceAccount}

  - it: has no API token, whatever cluster.discovery says
    template: nodes.yaml
    documentSelector: {path: kind, value: Deployment}
    set: {cluster.discovery: kubernetes}
    asserts:
      - equal: {path: spec.template.spec.automountServiceAccountToken, value: false}

  - it: is a StatefulSet with a volume
    template: nodes.yaml
    documentSelector: {path: kind, value: StatefulSet}
    set: {replicas: 1, edge.volume: {enabled: true, size: 10Gi, storageClass: fast}}
    asserts:
      - equal: {path: spec.serviceName, value: paris-tickwire}
      - equal:
          path: spec.volumeClaimTemplates
          value: [{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: edge}, spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 10Gi}}}}]
      - contains: {path: "spec.template.spec.containers[0].volumeMounts", content: {name: edge, mountPath: /var/lib/edge}}

  - it: lets the queue use its whole volume
    template: nodes.yaml
    documentSelector: {path: kind, value: ConfigMap}
    set: {replicas: 1, edge.volume: {enabled: true, size: 10Gi}}
    asserts:
      - matchRegex: {path: "data['tickwire.toml']", pattern: 'path = "/var/lib/edge/site"\n\n'}

  - it: may reach only DNS and the ports of the core
    template: networkpolicy.yaml
    set:
      networkPolicy.enabled: true
      edge.core: ["https://a.example:4001/", "https://b.example:4001", "https://[2001:db8::1]", "http://c.example"]
    asserts:
      - lengthEqual: {path: spec.egress, count: 2}
      - equal:
          path: spec.egress[1].ports
          value: [{port: 4001, protocol: TCP}, {port: 443, protocol: TCP}, {port: 80, protocol: TCP}]

  - it: is tested without publishing, also with the key of a publisher
    template: tests/check.yaml
    set:
      auth.keys: [{name: local, scopes: [publish], existingSecret: keys, secretKey: local}]
    asserts:
      - equal: {path: "spec.containers[0].args", value: [check, "--url=http://paris-tickwire.plant.svc:4000", --within=60s, --read-only]}

  - it: is tested with a symbol that its key allows
    template: tests/check.yaml
    set: {test.symbol: EURUSD}
    asserts:
      - equal: {path: "spec.containers[0].args", value: [check, "--url=http://paris-tickwire.plant.svc:4000", --within=60s, --symbol=EURUSD, --read-only]}

  - it: moves sockets by their age with autoscaling, because no balance moves them
    template: nodes.yaml
    documentIndex: 0
    set: {autoscaling.enabled: true}
    asserts:
      - matchRegex: {path: 'data["tickwire.toml"]', pattern: '^\[balance\]\nenabled = false\n'}

  - it: has no notes about publishers or the mesh
    template: NOTES.txt
    asserts:
      - notMatchRegexRaw: {pattern: "NOTE|WARNING"}

  - it: warns of a line without TLS, and of devices without a volume
    template: NOTES.txt
    set: {edge.core: ["http://core.example:4001"], service.mqttPort: 1883}
    asserts:
      - matchRegexRaw: {pattern: edge.core has a URL without TLS}
      - matchRegexRaw: {pattern: the edge location has no volume}

  - it: explains how to create a missing key
    template: nodes.yaml
    set: {edge.existingSecret: ""}
    asserts:
      - failedTemplate: {errorPattern: "kubectl --namespace plant create secret generic paris-tickwire-site --from-literal=key="}

  - it: refuses several nodes with a volume
    template: nodes.yaml
    set: {replicas: 2, edge.volume.enabled: true}
    asserts:
      - failedTemplate: {errorPattern: "has only one node.*Set replicas=1"}

  - it: refuses autoscaling with a volume
    template: nodes.yaml
    set: {replicas: 1, edge.volume.enabled: true, autoscaling.enabled: true}
    asserts:
      - failedTemplate: {errorPattern: "has only one node.*Set replicas=1"}

  - it: refuses a canary with a volume
    template: nodes.yaml
    set: {replicas: 1, edge.volume.enabled: true, canary.replicas: 1}
    asserts:
      - failedTemplate: {errorPattern: "has only one node.*Set replicas=1"}

  - it: refuses several nodes with a store
    template: nodes.yaml
    set: {store.kind: embedded}
    asserts:
      - failedTemplate: {errorPattern: "has only one node.*Set replicas=1"}

  - it: refuses the secret of the cluster
    template: nodes.yaml
    set: {cluster.existingSecret: tickwire-cluster}
    asserts:
      - failedTemplate: {errorPattern: "remove cluster.existingSecret"}

  - it: refuses the secret that signs tokens
    template: nodes.yaml
    set: {auth.tokens.existingSecret: tokens}
    asserts:
      - failedTemplate: {errorPattern: "could sign tokens"}

  - it: refuses feeds
    template: nodes.yaml
    set: {config.feed: [{kind: simulated}]}
    asserts:
      - failedTemplate: {errorPattern: "receives its quotes from the core cluster"}

  - it: refuses topics for the core without a volume
    template: nodes.yaml
    set: {config.edge.send: ["plant/*"]}
    asserts:
      - failedTemplate: {errorPattern: "config.edge.send needs a volume"}

  - it: refuses a ServiceMonitor
    template: nodes.yaml
    set: {serviceMonitor.enabled: true}
    asserts:
      - failedTemplate: {errorPattern: "use podMonitor"}

  - it: refuses a folder in config
    template: nodes.yaml
    set: {config.edge.path: /data}
    asserts:
      - failedTemplate: {errorPattern: "set edge.volume.enabled"}

  - it: refuses the values of a site without a core
    template: nodes.yaml
    set: {edge.core: []}
    asserts:
      - failedTemplate: {errorPattern: "apply only to an edge location"}
