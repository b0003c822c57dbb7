{{- if .Values.test.enabled }}
{{- $values := .Values }}
{{- $isSite := include "tickwire.isSite" . }}
{{- $key := dict }}
{{- $adminKey := dict }}
{{- range $values.auth.keys }}
{{- if and (not $key) (has "publish" .scopes) }}{{ $key = . }}{{ end }}
{{- if and (not $adminKey) (has "admin" .scopes) }}{{ $adminKey = . }}{{ end }}
{{- end }}
{{- $env := list }}
{{- with $key | default $adminKey }}
{{- $secret := dict "secretKeyRef" (dict "name" .existingSecret "key" .secretKey) }}
{{- /* The key of a publisher or an operator also allows reading, which anonymous clients may not be allowed to do. */}}
{{- range list "TICKWIRE_KEY" "TICKWIRE_TOKEN" }}{{ $env = append $env (dict "name" . "valueFrom" $secret) }}{{ end }}
{{- end }}
{{- with $adminKey }}
{{- $env = append $env (dict "name" "TICKWIRE_ADMIN_KEY" "valueFrom" (dict "secretKeyRef" (dict "name" .existingSecret "key" .secretKey))) }}
{{- end }}
{{- $open := eq "open" ((($values.config).auth).publish | default "") }}
{{- $listed := ternary ((($values.config).market).listed | default list) list (eq "listed" ((($values.config).market).symbols | default "")) }}
{{- $tls := and (not $values.test.url) $values.tls.existingSecret }}
{{- $service := printf "%s://%s.%s.svc:%v" (ternary "https" "http" (not (not $tls))) (include "tickwire.fullname" .) .Release.Namespace $values.service.port }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "tickwire.fullname" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tickwire.testSelector" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    # Helm 3 reads the log after the test has finished, so the pod must still exist.
    helm.sh/hook-delete-policy: before-hook-creation
    {{- with omit ($values.test.annotations | default dict) "helm.sh/hook" "helm.sh/hook-delete-policy" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- with include "tickwire.pullSecrets" . }}
  {{- . | trim | nindent 2 }}
  {{- end }}
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with $values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- /* Only node affinity: pod anti-affinity is meant for the nodes. */}}
  {{- with ($values.affinity).nodeAffinity }}
  affinity:
    nodeAffinity:
      {{- toYaml . | nindent 6 }}
  {{- end }}
  {{- with include "tickwire.podSecurityContext" . | fromYaml }}
  securityContext:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: check
      image: {{ include "tickwire.image" (dict "root" . "override" dict) | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      args:
        - check
        - --url={{ $values.test.url | default $service }}
        {{- if $tls }}
        - --ca=/run/secrets/tickwire/ca.crt
        {{- end }}
        {{- if not $isSite }}
        - --admin=http://{{ include "tickwire.fullname" . }}-headless.{{ .Release.Namespace }}.svc:4040
        - --expect={{ include "tickwire.nodes" . }}
        {{- end }}
        - --within=60s
        {{- if $values.test.symbol }}
        - {{ printf "--symbol=%s" $values.test.symbol | quote }}
        - --read-only
        {{- else if $listed }}
        # Only listed symbols are allowed, so the test has no symbol that it could publish without showing clients a false price.
        - --symbol={{ first $listed }}
        - --read-only
        {{- else if $isSite }}
        # A site takes no quotes.
        - --read-only
        {{- else if not (or $key $open) }}
        # There is no API key with the scope `publish`.
        - --read-only
        {{- end }}
      {{- with include "tickwire.env" (dict "own" $env "extra" $values.test.extraEnv) }}
      env:
        {{- . | nindent 8 }}
      {{- end }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
      {{- with $values.securityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if $tls }}
      volumeMounts:
        - {name: public, mountPath: /run/secrets/tickwire, readOnly: true}
  volumes:
    - name: public
      secret:
        secretName: {{ $tls | quote }}
        items: [{key: ca.crt, path: ca.crt}]
      {{- end }}
{{- end }}
