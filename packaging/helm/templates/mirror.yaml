{{- /* With --reuse-values, a release of an older chart has no defaults for the mirror. */}}
{{- $values := merge (dict) (.Values.mirror | default dict) (dict "schema" "quorate" "args" list "resources" dict) }}
{{- if $values.enabled }}
{{- $mirror := list . "mirror" }}
{{- $args := list "mirror" "--schema" $values.schema "--data-dir" "/var/lib/quorate-mirror" "--metrics" (print .Values.listenAddress ":7404") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-mirror
  {{- include "quorate.metadata" $mirror | nindent 2 }}
spec:
  replicas: 1
  # A second pod on another host could not mount the claim.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "quorate.selector" $mirror | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" $mirror | nindent 6 }}
    spec:
      {{- include "quorate.pod" $mirror | nindent 6 }}
      containers:
        - name: mirror
          image: {{ include "quorate.image" . | quote }}
          args: {{ concat $args $values.args | include "quorate.args" }}
          {{- include "quorate.container" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          env:
            - {name: QUORATE_ENDPOINTS, value: {{ include "quorate.endpoints" . | quote }}}
            - {name: QUORATE_IDENTITY, value: /etc/quorate/identity}
            {{- if $values.services }}
            - {name: QUORATE_SERVICES, value: /etc/quorate/services/services.toml}
            {{- end }}
            {{- include "quorate.items" .Values.extraEnv | indent 12 }}
          envFrom:
            - secretRef: {name: {{ required "set mirror.envSecret to a Secret with QUORATE_DATABASE" $values.envSecret | quote }}}
          ports:
            - {name: metrics, containerPort: 7404}
          volumeMounts:
            - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
            - {name: data, mountPath: /var/lib/quorate-mirror}
            {{- if $values.services }}
            - {name: services, mountPath: /etc/quorate/services, readOnly: true}
            {{- end }}
            {{- range $index, $name := $values.identities }}
            - {name: identity-{{ $index }}, mountPath: /etc/quorate/identities/{{ $name }}, readOnly: true}
            {{- end }}
            {{- include "quorate.items" .Values.extraVolumeMounts | indent 12 }}
      volumes:
        - name: identity
          {{ include "quorate.secret" ($values.identity | default (print .Release.Name "-mirror")) }}
        - name: data
          {{- if $values.claim }}
          persistentVolumeClaim: {claimName: {{ quote $values.claim }}}
          {{- else }}
          emptyDir: {{ .Values.tmp | default dict | toJson }}
          {{- end }}
        {{- with $values.services }}
        - name: services
          {{ include "quorate.secret" . }}
        {{- end }}
        {{- range $index, $name := $values.identities }}
        - name: identity-{{ $index }}
          {{ include "quorate.secret" $name }}
        {{- end }}
        {{- include "quorate.items" .Values.extraVolumes | indent 8 }}
{{- end }}
