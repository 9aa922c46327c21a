{{- $node := list . "node" }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" .Release.Name) }}
{{- fail "the name of the release must have 1 to 40 of a-z, 0-9 and -, and begin with a letter" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-config
  labels: {{- include "quorate.selector" $node | nindent 4 }}
data:
  quorate.toml: {{ toJson .Values.config }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .Release.Name }}
  labels: {{- include "quorate.selector" $node | nindent 4 }}
spec:
  replicas: {{ ternary 0 .Values.replicas .Values.stopped }}
  serviceName: {{ quote .Release.Name }}
  # The index of a pod is its seat.
  ordinals: {start: 1}
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "quorate.selector" $node | nindent 6 }}
  template:
    metadata:
      {{- include "quorate.podMetadata" $node | nindent 6 }}
        # A node reads its configuration only at its start.
        checksum/config: {{ sha256sum .Values.config | quote }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      # A leader may need 40 s to hand over.
      terminationGracePeriodSeconds: 60
      {{- if .Values.onePerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "quorate.selector" $node | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "quorate.selector" $node | nindent 14 }}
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
          ports:
            - {name: client, containerPort: 7400}
            - {name: raft, containerPort: 7401}
            - {name: admin, containerPort: 7402}
            - {name: metrics, containerPort: 7403}
            - {name: https, containerPort: 7450}
          # Never /readyz: a restart does not bring a majority back.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # Disks fill together. The service must keep its pods then, so that clients can read, and delete data.
            httpGet: {path: "/readyz?exclude=disk_space", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          # The service needs a moment until it sends no more requests to this pod.
          lifecycle:
            preStop:
              sleep: {seconds: 3}
          volumeMounts: {{- include "quorate.nodeMounts" . | nindent 12 }}
      volumes: {{- include "quorate.nodeVolumes" . | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {{- include "quorate.claim" . | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote .Release.Name }}
  labels: {{- include "quorate.selector" $node | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" $node | nindent 6 }}
