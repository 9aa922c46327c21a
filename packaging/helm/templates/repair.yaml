{{- if .Values.repair.args }}
{{- if .Release.IsUpgrade }}
{{- fail "repair is for `helm template`: as a part of the release, a rollback would run the Job again" }}
{{- end }}
{{- $repair := list . "repair" }}
{{- $pod := print .Release.Name "-" .Values.repair.seat }}
{{- $claim := print (include "quorate.claimPrefix" .) "-" $pod }}
{{- $backup := ternary .Values.backup dict (dig "archive" true .Values.repair) }}
{{- if and .Values.repair.newClaim (not .Values.repair.seat) }}
{{- fail "repair.newClaim needs a seat" }}
{{- end }}
{{- if .Values.repair.newClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ merge (include "quorate.selector" (list . "node") | fromYaml) (include "quorate.claimLabels" . | fromJson) | toJson }}
  {{- with .Values.storage.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec: {{- include "quorate.claim" . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-repair
  namespace: {{ quote .Release.Namespace }}
  {{- include "quorate.metadata" $repair | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "quorate.podMetadata" $repair | nindent 6 }}
    spec:
      {{- include "quorate.pod" $repair | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: repair
          image: {{ include "quorate.image" . | quote }}
          args: {{ include "quorate.args" .Values.repair.args }}
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          env:
            - {name: POD, value: {{ $pod }}}
            - {name: QUORATE_NODE__SEAT, value: {{ quote .Values.repair.seat }}}
            {{- range $name, $address := include "quorate.peers" . | fromYaml }}
            - {name: {{ $name }}, value: {{ quote $address }}}
            {{- end }}
            {{- include "quorate.nodeEnv" . | nindent 12 }}
            {{- if $backup.enabled }}
            - {name: QUORATE_ARCHIVE, value: {{ include "quorate.archive" . }}}
            {{- end }}
          {{- with $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          volumeMounts:
            {{- if .Values.repair.seat }}
            - {name: data, mountPath: /var/lib/quorate}
            {{- end }}
            {{- include "quorate.nodeMounts" . | nindent 12 }}
            {{- if $backup.claim }}
            - {name: archive, mountPath: /var/lib/quorate-backup}
            {{- end }}
            {{- if .Values.repair.secret }}
            - {name: repair, mountPath: /etc/quorate/repair, readOnly: true}
            {{- end }}
      volumes:
        {{- if .Values.repair.seat }}
        - name: data
          persistentVolumeClaim: {claimName: {{ $claim }}}
        {{- end }}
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
