{{/* Templates that take a list get the root context first, and then a component such as "node". */}}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "quorate.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The part of a node's host name after that of its pod. */}}
{{- define "quorate.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "quorate.endpoints" -}}
{{- range $index := until (int .Values.replicas) -}}
{{ if $index }},{{ end }}tcp://{{ $.Release.Name }}-{{ add1 $index }}.{{ include "quorate.domain" $ }}:7400
{{- end }}
{{- end }}

{{/* Arguments of a container. Helm reads a number in a file as a float, and would print it with an exponent. */}}
{{- define "quorate.args" -}}
{{- $words := list }}
{{- range . }}
{{- if kindIs "string" . }}{{ $words = append $words . }}{{ else }}{{ $words = append $words (toString (int64 .)) }}{{ end }}
{{- end }}
{{- toJson $words }}
{{- end }}

{{- define "quorate.podMetadata" -}}
labels: {{- include "quorate.selector" . | nindent 2 }}
annotations:
  {{- range $key, $value := (first .).Values.podAnnotations }}
  {{ $key | quote }}: {{ $value | quote }}
  {{- end }}
{{- end }}

{{/* With quorate.container, this meets the Pod Security Standard "restricted". */}}
{{- define "quorate.pod" -}}
automountServiceAccountToken: false
{{- /* A service named quorate would create variables that begin with QUORATE_. */}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- /* Otherwise each start would change the modes of all files. */}}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
{{- /* The last lines of the log name the reason of an exit. */ -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A volume with private keys. Root owns the files, and the group of the pod may read them. */}}
{{- define "quorate.secret" -}}
secret: {secretName: {{ quote . }}, defaultMode: 288}
{{- end }}

{{/* The settings of a node. They follow the variables POD and QUORATE_NODE__SEAT. */}}
{{- define "quorate.nodeEnv" -}}
{{- $any := .Values.listenAddress }}
{{- $domain := include "quorate.domain" . -}}
{{- /* The root of a volume may have lost+found, and a restore needs an empty directory. */ -}}
- {name: QUORATE_NODE__DATA_DIR, value: /var/lib/quorate/data}
- {name: QUORATE_SECURITY__IDENTITY, value: /etc/quorate/identity}
- {name: QUORATE_LISTEN__CLIENT, value: "tcp://{{ $any }}:7400"}
- {name: QUORATE_LISTEN__RAFT, value: "tcp://{{ $any }}:7401"}
- {name: QUORATE_LISTEN__ADMIN, value: "{{ $any }}:7402"}
- {name: QUORATE_LISTEN__HEALTH, value: "{{ $any }}:7403"}
- {name: QUORATE_LISTEN__HTTP, value: "{{ $any }}:7450"}
- {name: QUORATE_LISTEN__ADVERTISE_CLIENT, value: "tcp://$(POD).{{ $domain }}:7400"}
- {name: QUORATE_LISTEN__ADVERTISE_RAFT, value: "tcp://$(POD).{{ $domain }}:7401"}
- {name: QUORATE_LISTEN__ADVERTISE_ADMIN, value: "$(POD).{{ $domain }}:7402"}
- {name: QUORATE_CLUSTER__NAME, value: {{ quote .Release.Name }}}
- {name: QUORATE_CLUSTER__FORM, value: "false"}
{{- range $index := until (int .Values.replicas) }}
- {name: QUORATE_CLUSTER__PEERS__{{ add1 $index }}, value: "tcp://{{ $.Release.Name }}-{{ add1 $index }}.{{ $domain }}:7401"}
{{- end }}
{{- end }}

{{- define "quorate.nodeMounts" -}}
- {name: data, mountPath: /var/lib/quorate}
- {name: config, mountPath: /etc/quorate/config, readOnly: true}
{{- /* The whole directory, because a file with a subPath would keep its old certificate. */}}
- {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- end }}

{{- define "quorate.nodeVolumes" -}}
- name: config
  configMap: {name: {{ .Release.Name }}-config}
- name: identity
  {{ include "quorate.secret" (print .Release.Name "-identity") }}
- {name: tmp, emptyDir: {}}
{{- end }}

{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests: {storage: {{ quote .Values.storage.size }}}
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "quorate.archive" -}}
{{- if eq (empty .Values.backup.archive) (empty .Values.backup.claim) }}
{{- fail "set either backup.archive or backup.claim" }}
{{- end }}
{{- .Values.backup.archive | default "/var/lib/quorate-backup/archive" | quote }}
{{- end }}
