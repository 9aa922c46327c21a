{{- if .Values.relay.enabled }}
{{- $relay := list . "relay" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-relay
  {{- include "quorate.metadata" $relay | nindent 2 }}
spec:
  replicas: {{ .Values.relay.replicas }}
  selector:
    matchLabels: {{- include "quorate.selector" $relay | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" $relay | nindent 6 }}
    spec:
      {{- include "quorate.pod" $relay | nindent 6 }}
      containers:
        - name: relay
          image: {{ include "quorate.image" . | quote }}
          args: [relay, --services, /etc/quorate/relay/services.toml, --listen, "{{ .Values.listenAddress }}:7404"]
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson .Values.relay.resources }}
          {{- with .Values.extraEnv }}
          env: {{ toJson . }}
          {{- end }}
          ports:
            - {name: metrics, containerPort: 7404}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          volumeMounts:
            - {name: services, mountPath: /etc/quorate/relay, readOnly: true}
            {{- range $index, $name := .Values.relay.identities }}
            - {name: identity-{{ $index }}, mountPath: /etc/quorate/identities/{{ $name }}, readOnly: true}
            {{- end }}
            {{- include "quorate.items" .Values.extraVolumeMounts | indent 12 }}
      volumes:
        - name: services
          {{ include "quorate.secret" (.Values.relay.secret | default (print .Release.Name "-relay")) }}
        {{- range $index, $name := .Values.relay.identities }}
        - name: identity-{{ $index }}
          {{ include "quorate.secret" $name }}
        {{- end }}
        {{- include "quorate.items" .Values.extraVolumes | indent 8 }}
{{- end }}
