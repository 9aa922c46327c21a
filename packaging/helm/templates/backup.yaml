{{- if .Values.backup.enabled }}
{{- $backup := list . "backup" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "quorate.selector" $backup | nindent 4 }}
spec:
  replicas: {{ ternary 0 1 .Values.stopped }}
  # A second pod on another host could not mount the claim.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "quorate.selector" $backup | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" $backup | nindent 6 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      {{- with .Values.backup.serviceAccount }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: backup
          image: {{ include "quorate.image" . | quote }}
          args: {{ concat (list "backup" "run" "--metrics" (print .Values.listenAddress ":7404")) .Values.backup.args | include "quorate.args" }}
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.backup.resources }}
          env:
            - {name: QUORATE_ENDPOINTS, value: {{ include "quorate.endpoints" . | quote }}}
            - {name: QUORATE_IDENTITY, value: /etc/quorate/identity}
            - {name: QUORATE_ARCHIVE, value: {{ include "quorate.archive" . }}}
          {{- with .Values.backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: metrics, containerPort: 7404}
          volumeMounts:
            - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.backup.claim }}
            - {name: archive, mountPath: /var/lib/quorate-backup}
            {{- end }}
      volumes:
        - name: identity
          {{ include "quorate.secret" (.Values.backup.identity | default (print .Release.Name "-backup")) }}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.backup.claim }}
        - name: archive
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
{{- end }}
