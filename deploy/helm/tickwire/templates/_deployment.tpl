{{/*
A Deployment of nodes, or a StatefulSet if each node has a volume. Parameters: .root, .name, .component, .replicas (null with autoscaling),
.image (tag, digest), .config.
*/}}
{{- define "tickwire.workload" -}}
{{- $values := .root.Values -}}
{{- $kind := include "tickwire.workloadKind" .root -}}
{{- $volumes := include "tickwire.volumes" .root | fromYamlArray -}}
{{- $temporary := (include "tickwire.temporaryVolumes" . | fromJson).volumes -}}
{{- $hasVolumes := eq $kind "StatefulSet" -}}
apiVersion: apps/v1
kind: {{ $kind }}
metadata:
  name: {{ .name | quote }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels:
    {{- include "tickwire.labels" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
  {{- with $values.deploymentAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if not (kindIs "invalid" .replicas) }}
  replicas: {{ .replicas }}
  {{- end }}
  # A new node must be ready for a while before the next old one stops, so that clients reconnect only once in a rollout.
  minReadySeconds: {{ ternary 10 $values.minReadySeconds (kindIs "invalid" $values.minReadySeconds) | int }}
  {{- if $hasVolumes }}
  {{- /* Kubernetes before 1.33 requires this field. The node of a site needs no DNS name. */}}
  serviceName: {{ include "tickwire.fullname" .root }}{{ if not (include "tickwire.isSite" .root) }}-headless{{ end }}
  # The nodes do not wait for each other. A rollout still replaces them one by one.
  podManagementPolicy: Parallel
  # If a node comes back after scaling down and up, it continues with its volume.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  # These fields cannot be changed later, so they contain no labels with a version.
  volumeClaimTemplates:
    {{- $installed := include "tickwire.installedSizes" . | fromYaml }}
    {{- range $volumes }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ .name }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .claim.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ get $installed .name | default .claim.size | quote }}}
    {{- end }}
  {{- with $values.updateStrategy }}
  updateStrategy:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- else }}
  strategy:
    {{- include "tickwire.strategy" .root | nindent 4 }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "tickwire.selector" .root | nindent 6 }}
      app.kubernetes.io/component: {{ .component }}
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: tickwire
        {{- if $values.restartOnConfigChange }}
        checksum/config: {{ include "tickwire.toml" . | sha256sum }}
        {{- end }}
        {{- with include "tickwire.podAnnotations" .root | fromYaml }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        {{- include "tickwire.selector" .root | nindent 8 }}
        app.kubernetes.io/component: {{ .component }}
        {{- with $values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with include "tickwire.pullSecrets" .root }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      serviceAccountName: {{ include "tickwire.serviceAccountName" .root | quote }}
      automountServiceAccountToken: {{ eq "true" (include "tickwire.asksKubernetes" .root) }}
      # With service links, a Service called "tickwire" would add TICKWIRE_PORT and similar variables to the environment.
      enableServiceLinks: false
      # preStop, drain.deadline, and 10 seconds of reserve.
      terminationGracePeriodSeconds: {{ add $values.drain.preStopSeconds $values.drain.deadlineSeconds 10 }}
      {{- with include "tickwire.podSecurityContext" .root | fromYaml }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with $values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- $selector := dict "labelSelector" (dict "matchLabels" (fromYaml (include "tickwire.selector" $.root))) }}
        {{- /* Only the pods of Deployments have this label. */}}
        {{- if not $hasVolumes }}{{ $_ := set $selector "matchLabelKeys" (list "pod-template-hash") }}{{ end }}
        {{- range . }}
        {{- list (merge (deepCopy .) $selector) | toYaml | nindent 8 }}
        {{- end }}
      {{- end }}
      {{- with $values.podSpec }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with $values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: tickwire
          image: {{ include "tickwire.image" (dict "root" .root "override" .image) | quote }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          args: [serve, --config, /etc/tickwire/tickwire.toml]
          env:
            {{- include "tickwire.env" (dict "own" (include "tickwire.nodeEnv" . | fromYamlArray) "extra" $values.extraEnv) | nindent 12 }}
          ports:
            - {name: http, containerPort: 4000}
            - {name: grpc, containerPort: 4001}
            {{- if $values.service.mqttPort }}
            - {name: mqtt, containerPort: 1883}
            {{- end }}
            {{- if $values.service.mqttsPort }}
            - {name: mqtts, containerPort: 8883}
            {{- end }}
            {{- /* Only TCP is listed, because Helm merges ports by number. */}}
            {{- range include "tickwire.coapPorts" .root | fromYamlArray }}
            {{- if .hasTcp }}
            - {name: {{ .name }}, containerPort: {{ .podPort }}}
            {{- end }}
            {{- end }}
            {{- range ($values.app).ports }}
            - {name: app-{{ int .port }}, containerPort: {{ int .port }}}
            {{- end }}
            - {name: admin, containerPort: 4040}
            {{- if include "tickwire.isCluster" .root }}
            # Gossip uses the same port over UDP. It is not listed, because Helm merges ports by number and would drop one of the two.
            - {name: mesh, containerPort: 4100}
            {{- end }}
          {{- with include "tickwire.probes" .root }}
          {{- . | nindent 10 }}
          {{- end }}
          {{- if $values.drain.preStopSeconds }}
          lifecycle:
            preStop:
              sleep: {seconds: {{ $values.drain.preStopSeconds }}}
          {{- end }}
          {{- with $values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with $values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: config, mountPath: /etc/tickwire, readOnly: true}
            {{- if include "tickwire.secretSources" .root }}
            {{- /* No subPath: changed Secrets must reach running pods, which then revoke the old keys. */}}
            - {name: secrets, mountPath: /run/secrets/tickwire, readOnly: true}
            {{- end }}
            {{- range $volumes }}
            - {name: {{ .name }}, mountPath: {{ .path }}}
            {{- end }}
            {{- range $temporary }}
            - {name: {{ .name }}, mountPath: {{ .path | quote }}}
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with $values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ .name | quote }}
        {{- with include "tickwire.secretSources" .root }}
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              {{- . | trim | nindent 14 }}
        {{- end }}
        {{- range $temporary }}
        - name: {{ .name }}
          emptyDir: { {{- with .sizeLimit }}sizeLimit: {{ . }}{{ end -}} }
        {{- end }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}

{{/* A null in the values of a parent chart does not remove a default in every version of Helm, so OpenShift has a switch. */}}
{{- define "tickwire.podSecurityContext" -}}
{{- $context := dict }}
{{- range $key, $value := .Values.podSecurityContext }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $context $key $value }}{{ end }}
{{- end }}
{{- if .Values.openShift }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
{{- toYaml $context }}
{{- end }}

{{- define "tickwire.podAnnotations" -}}
{{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
{{- if .Values.istio }}
{{- $drain := printf "%ds" (add .Values.drain.preStopSeconds .Values.drain.deadlineSeconds) }}
{{- $proxy := dict "terminationDrainDuration" $drain "holdApplicationUntilProxyStarts" true }}
{{- include "tickwire.lay" (dict "table" $proxy "over" (get $annotations "proxy.istio.io/config" | fromYaml)) }}
{{- $_ := set $annotations "proxy.istio.io/config" (toJson $proxy) }}
{{- end }}
{{- toYaml $annotations }}
{{- end }}

{{/* The strategy of a Deployment. Limits that `updateStrategy` leaves out are those of the chart, not the 25 % of Kubernetes. */}}
{{- define "tickwire.strategy" -}}
{{- $strategy := dict "type" "RollingUpdate" "rollingUpdate" (dict "maxSurge" 1 "maxUnavailable" 0) }}
{{- include "tickwire.lay" (dict "table" $strategy "over" (.Values.updateStrategy | default dict)) }}
{{- if eq $strategy.type "Recreate" }}{{ $_ := unset $strategy "rollingUpdate" }}{{ end }}
{{- toYaml $strategy }}
{{- end }}

{{/* The probes of a node, with the changes of the values. */}}
{{- define "tickwire.probes" -}}
{{- $probes := dict }}
{{- range $name, $probe := include "tickwire.defaultProbes" . | fromYaml }}
{{- $changes := get $.Values $name | default dict }}
{{- if or (hasKey $changes "exec") (hasKey $changes "grpc") (hasKey $changes "tcpSocket") }}{{ $_ := unset $probe "httpGet" }}{{ end }}
{{- include "tickwire.lay" (dict "table" $probe "over" (omit $changes "enabled")) }}
{{- if dig "enabled" true $changes }}{{ $_ := set $probes $name $probe }}{{ end }}
{{- end }}
{{- with $probes }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* They are not in values.yaml, because `helm upgrade --reuse-values` does not read the defaults of a newer chart. */}}
{{- define "tickwire.defaultProbes" -}}
# Checks every second, so that rollouts are fast, and for at most a minute.
startupProbe:
  {{- /* A new edge node waits for its core. Restarts would not help, and their back-off would keep it down after the line is back. */}}
  httpGet: {path: {{ if include "tickwire.isSite" . }}/livez{{ else }}/startupz{{ end }}, port: admin}
  periodSeconds: 1
  failureThreshold: 60
# Checks only this process, not the other nodes: a restart would not bring them back.
livenessProbe:
  httpGet: {path: /livez, port: admin}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 3
# Decides whether the node gets new clients.
readinessProbe:
  httpGet: {path: /readyz, port: admin}
  periodSeconds: 5
  timeoutSeconds: 2
  failureThreshold: 2
{{- end }}

{{- define "tickwire.nodeEnv" -}}
{{- $values := .root.Values -}}
- name: TICKWIRE_NODE__ID
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- if not (or (hasKey (($values.config).node | default dict) "zone") (hasKey ((.config).node | default dict) "zone")) }}
# Kubernetes 1.35 and later copy this label from the machine to its pods. In older versions it is empty.
- name: TICKWIRE_NODE__ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}
{{- if include "tickwire.isCluster" .root }}
- name: TICKWIRE_CLUSTER__ADVERTISE
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- end }}
{{- if and (include "tickwire.isCluster" .root) (not (include "tickwire.leavesExpectUnset" .)) }}
- name: TICKWIRE_CLUSTER__EXPECT_FILE
  value: /etc/tickwire/expected-nodes
{{- end }}
{{- $listeners := dict "HTTP" 4000 "GRPC" 4001 "ADMIN" 4040 "MESH" 4100 }}
{{- if $values.service.mqttPort }}{{ $_ := set $listeners "MQTT" 1883 }}{{ end }}
{{- if $values.service.mqttsPort }}{{ $_ := set $listeners "MQTTS" 8883 }}{{ end }}
{{- range include "tickwire.coapPorts" .root | fromYamlArray }}{{ $_ := set $listeners (upper .name) .podPort }}{{ end }}
{{- range $listener, $port := $listeners }}
- name: TICKWIRE_LISTEN__{{ $listener }}
  value: "{{ $values.bindAddress }}:{{ $port }}"
{{- end }}
{{- $store := include "tickwire.storeKind" .root }}
{{- if or (ne $store "none") (not (include "tickwire.fromEnv" (dict "root" .root "key" "store.kind"))) }}
- name: TICKWIRE_STORE__KIND
  value: {{ $store }}
{{- end }}
{{- if eq $store "embedded" }}
- name: TICKWIRE_STORE__PATH
  value: /var/lib/tickwire
{{- else if ne $store "none" }}
- name: TICKWIRE_STORE__URL_FILE
  value: /run/secrets/tickwire/store/url
{{- end }}
{{- end }}

{{/*
Not empty if the chart must not set `cluster.expect`:
- The values set it themselves.
- They set `cluster.require`, which needs a majority. If all replicas were required, one restart would make every node unready.
- An autoscaler adds nodes with embedded stores. A starting cluster must wait for all of them, and only the stores know how many there are.
*/}}
{{- define "tickwire.leavesExpectUnset" -}}
{{- range $config := list .root.Values.config .config }}
{{- $cluster := ($config).cluster | default dict }}
{{- if or (hasKey $cluster "expect") $cluster.require }}true{{ end }}
{{- end }}
{{- range .root.Values.extraEnv }}
{{- if regexMatch "^TICKWIRE_CLUSTER(__EXPECT|__REQUIRE)?(_FILE)?$" (upper .name) }}true{{ end }}
{{- end }}
{{- if and .root.Values.autoscaling.enabled (eq "embedded" (include "tickwire.storeKind" .root)) }}true{{ end }}
{{- end }}

{{/*
The sizes in the claim templates of the installed StatefulSet .name, by volume. Kubernetes refuses to change them, so every revision repeats them.
Otherwise no upgrade or rollback could cross a change of size.
*/}}
{{- define "tickwire.installedSizes" -}}
{{- range ((lookup "apps/v1" "StatefulSet" .root.Release.Namespace .name).spec).volumeClaimTemplates }}
{{ .metadata.name }}: {{ .spec.resources.requests.storage | quote }}
{{- end }}
{{- end }}

{{/* `tickwire.checkStoreChoice` lets only a site, or values with a store in `extraEnv`, leave it out. */}}
{{- define "tickwire.storeKind" -}}
{{ (.Values.store).kind | default "none" }}
{{- end }}

{{/* The volumes that each node has for itself. The tick log has its own, so that it cannot fill that of the store. */}}
{{- define "tickwire.volumes" -}}
{{- if eq "embedded" (include "tickwire.storeKind" .) }}
- {name: state, path: /var/lib/tickwire, claim: {{ toJson .Values.store.volume }}}
{{- end }}
{{- if (.Values.tickLog).enabled }}
- {name: ticks, path: /var/lib/ticks, claim: {{ toJson .Values.tickLog.volume }}}
{{- end }}
{{- if ((.Values.edge).volume).enabled }}
- {name: edge, path: /var/lib/edge, claim: {{ toJson .Values.edge.volume }}}
{{- end }}
{{- end }}

{{- define "tickwire.workloadKind" -}}
{{ ternary "Deployment" "StatefulSet" (empty (include "tickwire.volumes" .)) }}
{{- end }}

{{/* Environment variables of a container. Variables of the user (.extra) replace variables of the chart (.own), because server-side apply rejects duplicate names. */}}
{{- define "tickwire.env" -}}
{{- $extra := .extra | default list }}
{{- $names := list }}
{{- range $extra }}{{ $names = append $names .name }}{{ end }}
{{- $own := list }}
{{- range .own }}
{{- if not (has .name $names) }}{{ $own = append $own . }}{{ end }}
{{- end }}
{{- with concat $own $extra }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* Sources of the projected volume with all Secrets that the nodes read. */}}
{{- define "tickwire.secretSources" -}}
{{- $values := .Values }}
{{- $sources := list }}
{{- with $values.cluster }}
{{- if include "tickwire.isCluster" $ }}
{{- $items := list (dict "key" .secretKey "path" "cluster/secret") }}
{{- if .previousSecretKey }}
{{- $items = append $items (dict "key" .previousSecretKey "path" "cluster/previous") }}
{{- end }}
{{- $sources = append $sources (dict "name" .existingSecret "items" $items) }}
{{- if .tls.enabled }}
{{- $items := list }}
{{- range list "tls.crt" "tls.key" "ca.crt" }}{{ $items = append $items (dict "key" . "path" (printf "mesh/%s" .)) }}{{ end }}
{{- $sources = append $sources (dict "name" (include "tickwire.meshSecret" $) "items" $items) }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "tickwire.isSite" . }}
{{- range $path, $secret := dict "edge/key" $values.edge "edge/ca.crt" $values.edge.ca }}
{{- if $secret.existingSecret }}
{{- $sources = append $sources (dict "name" $secret.existingSecret "items" (list (dict "key" $secret.secretKey "path" $path))) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $values.tls.existingSecret }}
{{- $items := list }}
{{- range list "tls.crt" "tls.key" }}{{ $items = append $items (dict "key" . "path" (printf "public/%s" .)) }}{{ end }}
{{- $sources = append $sources (dict "name" . "items" $items) }}
{{- end }}
{{- with $values.auth.tokens }}
{{- if .existingSecret }}
{{- $sources = append $sources (dict "name" .existingSecret "items" (list (dict "key" .secretKey "path" "tokens/secret"))) }}
{{- end }}
{{- end }}
{{- if has (include "tickwire.storeKind" .) (list "postgres" "redis") }}
{{- $sources = append $sources (dict "name" $values.store.existingSecret "items" (list (dict "key" $values.store.secretKey "path" "store/url"))) }}
{{- end }}
{{- range $values.auth.keys }}
{{- $sources = append $sources (dict "name" .existingSecret "items" (list (dict "key" .secretKey "path" (printf "keys/%s" .name)))) }}
{{- end }}
{{- range $values.secretFiles }}
{{- $sources = append $sources (dict "name" .existingSecret "items" (list (dict "key" .secretKey "path" (printf "files/%s" .name)))) }}
{{- end }}
{{- range $sources }}
- secret:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "tickwire.asksKubernetes" -}}
{{ and (not (empty (include "tickwire.isCluster" .))) (eq .Values.cluster.discovery "kubernetes") }}
{{- end }}
