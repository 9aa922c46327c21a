{{- $node := list . "node" }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" .Release.Name) }}
{{- fail "the name of the release must have 1 to 40 of a-z, 0-9 and -, and begin with a letter" }}
{{- end }}
{{- if and .Values.exceptSeat (not .Values.stopped) }}
{{- fail "exceptSeat needs stopped=true" }}
{{- end }}
{{- $probes := .Values.probes | default dict }}
# The peers are no part of the pods, so that a change of `replicas` restarts no node. With three of five members left,
# each restart would be an outage.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-peers
  {{- include "quorate.metadata" $node | nindent 2 }}
data: {{- include "quorate.peers" . | trim | nindent 2 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .Release.Name }}
  {{- include "quorate.metadata" $node | nindent 2 }}
spec:
  replicas: {{ if .Values.exceptSeat }}1{{ else }}{{ ternary 0 .Values.replicas .Values.stopped }}{{ end }}
  serviceName: {{ quote .Release.Name }}
  # The index of a pod is its seat.
  ordinals: {start: {{ .Values.exceptSeat | default 1 }}}
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "quorate.selector" $node | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" $node | nindent 6 }}
    spec:
      {{- include "quorate.pod" $node | nindent 6 }}
      {{- $overZones := dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" }}
      {{- $ofNodes := dict "labelSelector" (dict "matchLabels" (include "quorate.selector" $node | fromYaml)) }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints | default (list $overZones) }}
        - {{ include "quorate.override" (list $ofNodes .) }}
        {{- end }}
      containers:
        - name: node
          image: {{ include "quorate.image" . | quote }}
          args: [serve, --config, /etc/quorate/config/quorate.toml]
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: QUORATE_NODE__SEAT
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- include "quorate.nodeEnv" . | nindent 12 }}
          envFrom:
            - configMapRef: {name: {{ .Release.Name }}-peers}
          ports:
            - {name: client, containerPort: 7400}
            - {name: raft, containerPort: 7401}
            - {name: admin, containerPort: 7402}
            - {name: metrics, containerPort: 7403}
            - {name: https, containerPort: 7450}
          # Never /readyz: a restart does not bring a majority back.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            {{- $liveness := dict "periodSeconds" 10 "timeoutSeconds" 5 "failureThreshold" 6 }}
            {{- include "quorate.override" (list $liveness $probes.liveness) | fromJson | toYaml | nindent 12 }}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            {{- $readiness := dict "periodSeconds" 2 "timeoutSeconds" 5 "failureThreshold" 3 }}
            {{- include "quorate.override" (list $readiness $probes.readiness) | fromJson | toYaml | nindent 12 }}
          # The service needs a moment until it sends no more requests to this pod.
          lifecycle:
            preStop:
              sleep: {seconds: 3}
          volumeMounts:
            - {name: {{ include "quorate.claimPrefix" . }}, mountPath: /var/lib/quorate}
            {{- include "quorate.nodeMounts" . | nindent 12 }}
      volumes: {{- include "quorate.nodeVolumes" . | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ include "quorate.claimPrefix" . }}
        {{- with include "quorate.claimLabels" . | fromJson }}
        labels: {{ toJson . }}
        {{- end }}
        {{- with .Values.storage.annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec: {{- include "quorate.claim" . | nindent 8 }}
{{- if ne (toString .Values.disruptionBudget) "false" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote .Release.Name }}
  {{- include "quorate.metadata" $node | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" $node | nindent 6 }}
{{- end }}
