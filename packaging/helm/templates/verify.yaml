{{- $settings := .Values.backup.verify | default dict }}
{{- if and .Values.backup.enabled (dig "enabled" true $settings) }}
{{- $verify := list . "verify" }}
{{- $args := $settings.args | default (list "--all" "--max-age" "1h") }}
{{- /* Without its private key, an encrypted archive shows only its checksums. */}}
{{- $isEncrypted := regexMatch "\"--encrypt-to[\"=]" (toJson .Values.backup.args) }}
{{- if and $isEncrypted (not $settings.keySecret) (not $settings.args) }}
{{- $args = append $args "--no-replay" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-verify
  {{- include "quorate.metadata" $verify | nindent 2 }}
spec:
  schedule: {{ $settings.schedule | default "0 3 * * *" | quote }}
  {{- with $settings.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  suspend: {{ .Values.stopped }}
  concurrencyPolicy: Forbid
  # A run that was missed during a long stop would start at once, and find the archive too old.
  startingDeadlineSeconds: 3600
  jobTemplate:
    metadata: {{- include "quorate.metadata" $verify | nindent 6 }}
    spec:
      backoffLimit: 1
      # 23 hours. A run that hangs must not keep the next one from starting.
      activeDeadlineSeconds: 82800
      template:
        metadata: {{- include "quorate.podMetadata" $verify | nindent 10 }}
        spec:
          {{- include "quorate.pod" $verify | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: verify
              image: {{ include "quorate.image" . | quote }}
              args: {{ concat (list "backup" "verify") $args | include "quorate.args" }}
              {{- include "quorate.container" . | nindent 14 }}
              resources: {{ $settings.resources | default .Values.resources | toJson }}
              env:
                {{- if $settings.keySecret }}
                - {name: QUORATE_ARCHIVE_KEY, value: /etc/quorate/archive-key/key}
                {{- end }}
                {{- include "quorate.backupEnv" . | nindent 16 }}
              {{- with .Values.backup.envSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              volumeMounts:
                {{- include "quorate.backupMounts" . | nindent 16 }}
                {{- if $settings.keySecret }}
                - {name: archive-key, mountPath: /etc/quorate/archive-key, readOnly: true}
                {{- end }}
          volumes:
            {{- include "quorate.backupVolumes" . | nindent 12 }}
            {{- with $settings.keySecret }}
            - name: archive-key
              {{ include "quorate.secret" . }}
            {{- end }}
{{- end }}
