{{- if .Values.repair.args }}
{{- if .Release.IsUpgrade }}
{{- fail "repair is for `helm template`: as a part of the release, a rollback would run the Job again" }}
{{- end }}
{{- $repair := list . "repair" }}
{{- $pod := print .Release.Name "-" .Values.repair.seat }}
{{- $backup := .Values.backup }}
{{- if .Values.repair.newClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $pod }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "quorate.selector" (list . "node") | nindent 4 }}
spec: {{- include "quorate.claim" . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-repair
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "quorate.selector" $repair | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "quorate.podMetadata" $repair | nindent 6 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      {{- with $backup.serviceAccount }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: repair
          image: {{ include "quorate.image" . | quote }}
          args: {{ include "quorate.args" .Values.repair.args }}
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          env:
            - {name: POD, value: {{ $pod }}}
            - {name: QUORATE_NODE__SEAT, value: {{ quote .Values.repair.seat }}}
            {{- include "quorate.nodeEnv" . | nindent 12 }}
            {{- if $backup.enabled }}
            - {name: QUORATE_ARCHIVE, value: {{ include "quorate.archive" . }}}
            {{- end }}
          {{- with $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          volumeMounts:
            {{- include "quorate.nodeMounts" . | nindent 12 }}
            {{- if $backup.claim }}
            - {name: archive, mountPath: /var/lib/quorate-backup}
            {{- end }}
            {{- if .Values.repair.secret }}
            - {name: repair, mountPath: /etc/quorate/repair, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $pod }}}
        {{- include "quorate.nodeVolumes" . | nindent 8 }}
        {{- with $backup.claim }}
        - name: archive
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with .Values.repair.secret }}
        - name: repair
          {{ include "quorate.secret" . }}
        {{- end }}
{{- end }}
