# One node with a simulated market. Everyone may publish quotes. It needs no Secret, only the image: docs/kubernetes.md explains how to build it.
#   kubectl create namespace tickwire-dev
#   kubectl apply -k k8s/overlays/dev
#   kubectl -n tickwire-dev port-forward service/tickwire 4000
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tickwire-dev
resources: [../../base]
replicas:
  - {name: tickwire, count: 1}
images:
  # Set newName to the image in your registry.
  - {name: tickwire, newName: tickwire}
configMapGenerator:
  - name: tickwire
    behavior: replace
    files: [tickwire.toml]
patches:
  # Without other nodes, no secret is needed.
  - target: {kind: StatefulSet, name: tickwire}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: tickwire}
      spec:
        template:
          spec:
            containers:
              - name: tickwire
                env: [{name: TICKWIRE_CLUSTER__ADVERTISE, $patch: delete}]
                volumeMounts: [{mountPath: /run/secrets/tickwire, $patch: delete}]
            volumes: [{name: secrets, $patch: delete}]
