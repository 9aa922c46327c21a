{{- if .Values.backup.enabled }}
{{- $backup := list . "backup" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-backup
  {{- include "quorate.metadata" $backup | nindent 2 }}
spec:
  replicas: {{ ternary 0 1 .Values.stopped }}
  # A second pod on another host could not mount the claim.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "quorate.selector" $backup | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" $backup | nindent 6 }}
    spec:
      {{- include "quorate.pod" $backup | nindent 6 }}
      containers:
        - name: backup
          image: {{ include "quorate.image" . | quote }}
          args: {{ concat (list "backup" "run" "--metrics" (print .Values.listenAddress ":7404")) .Values.backup.args | include "quorate.args" }}
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.backup.resources }}
          env: {{- include "quorate.backupEnv" . | nindent 12 }}
          {{- with .Values.backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: metrics, containerPort: 7404}
          volumeMounts: {{- include "quorate.backupMounts" . | nindent 12 }}
      volumes: {{- include "quorate.backupVolumes" . | nindent 8 }}
{{- end }}
