{{- if .Values.worker.enabled }}
{{- $worker := list . "worker" }}
{{- $identity := .Values.worker.identity | default (print .Release.Name "-worker") }}
{{- if not (or .Values.worker.image .Values.worker.args) }}
{{- fail "set worker.image or worker.args" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-worker
  {{- include "quorate.metadata" $worker | nindent 2 }}
spec:
  replicas: {{ .Values.worker.replicas }}
  selector:
    matchLabels: {{- include "quorate.selector" $worker | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" $worker | nindent 6 }}
    spec:
      {{- include "quorate.pod" $worker | nindent 6 }}
      containers:
        - name: worker
          image: {{ .Values.worker.image | default (include "quorate.image" .) | quote }}
          {{- with .Values.worker.args }}
          args: {{ include "quorate.args" . }}
          {{- end }}
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.worker.resources }}
          env:
            - {name: QUORATE_ENDPOINTS, value: {{ include "quorate.endpoints" . | quote }}}
            - {name: QUORATE_URL, value: "https://{{ .Release.Name }}-http:7450"}
            - {name: QUORATE_IDENTITY, value: /etc/quorate/identity}
            - name: QUORATE_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ quote $identity }}, key: token}
            - {name: NODE_EXTRA_CA_CERTS, value: /etc/quorate/authority/ca.crt}
            {{- if .Values.worker.services }}
            - {name: QUORATE_SERVICES, value: /etc/quorate/services/services.toml}
            {{- end }}
            {{- include "quorate.items" .Values.extraEnv | indent 12 }}
          {{- with .Values.worker.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          volumeMounts:
            - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
            - {name: authority, mountPath: /etc/quorate/authority, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.worker.services }}
            - {name: services, mountPath: /etc/quorate/services, readOnly: true}
            {{- end }}
            {{- range $index, $name := .Values.worker.identities }}
            - {name: identity-{{ $index }}, mountPath: /etc/quorate/identities/{{ $name }}, readOnly: true}
            {{- end }}
            {{- include "quorate.items" .Values.extraVolumeMounts | indent 12 }}
      volumes:
        - name: identity
          {{ include "quorate.secret" $identity }}
        # Only the public certificate, with which a client of HTTP checks the nodes.
        - name: authority
          secret:
            secretName: {{ .Release.Name }}-identity
            items:
              - {key: ca.crt, path: ca.crt}
        {{- with .Values.worker.services }}
        - name: services
          {{ include "quorate.secret" . }}
        {{- end }}
        {{- range $index, $name := .Values.worker.identities }}
        - name: identity-{{ $index }}
          {{ include "quorate.secret" $name }}
        {{- end }}
        {{- include "quorate.tmp" . | nindent 8 }}
        {{- include "quorate.items" .Values.extraVolumes | indent 8 }}
{{- end }}
