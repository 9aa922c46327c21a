{{/*
Templates that take a list get the root context first, and then a component such as "node".

With `helm upgrade --reuse-values`, the defaults are those of the installed chart. So each value that 0.1.3 did not have may be absent.
*/}}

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

{{/* The labels and annotations of an object. An optional third item of the list has further annotations. */}}
{{- define "quorate.metadata" -}}
{{- $values := (first .).Values }}
{{- $selector := include "quorate.selector" (slice . 0 2) | fromYaml }}
{{- $annotations := slice . 2 | first | default dict -}}
labels: {{ merge $selector ($values.commonLabels | default dict) | toJson }}
{{- with merge dict $annotations ($values.commonAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "quorate.podMetadata" -}}
{{- $values := (first .).Values }}
{{- $selector := include "quorate.selector" . | fromYaml }}
{{- $annotations := merge dict ($values.podAnnotations | default dict) ($values.commonAnnotations | default dict) }}
{{- /* Each pod keeps the configuration with which it was created. A shared ConfigMap would carry a mistake to the healthy pods. */}}
{{- if has (last .) (list "node" "repair") }}
{{- $_ := set $annotations "quorate/config" ($values.config | default "") }}
{{- end -}}
labels: {{ merge $selector ($values.podLabels | default dict) ($values.commonLabels | default dict) | toJson }}
annotations: {{ toJson $annotations }}
{{- end }}

{{/* Takes two maps, and prints the first as JSON. Each field of the second replaces that of the first. */}}
{{- define "quorate.override" -}}
{{- $fields := deepCopy (first .) }}
{{- range $name, $value := last . }}
{{- $_ := set $fields $name $value }}
{{- end }}
{{- toJson $fields }}
{{- end }}

{{/* Continues a list with the items of a value. */}}
{{- define "quorate.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The affinity from the values, together with the rule that a component needs. */}}
{{- define "quorate.affinity" -}}
{{- $root := first . }}
{{- $affinity := $root.Values.affinity | default dict | deepCopy }}
{{- $kind := "" }}
{{- $neighbour := "" }}
{{- if and (eq (last .) "node") $root.Values.onePerHost }}
{{- $kind = "podAntiAffinity" }}
{{- $neighbour = "node" }}
{{- else if and (eq (last .) "verify") $root.Values.backup.claim }}
{{- /* Most volumes can be mounted on only one host at a time. */}}
{{- $kind = "podAffinity" }}
{{- $neighbour = "backup" }}
{{- end }}
{{- if $kind }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $selector := dict "matchLabels" (include "quorate.selector" (list $root $neighbour) | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $rules := get $affinity $kind | default dict }}
{{- $_ := set $rules $required (append (get $rules $required | default list) $term) }}
{{- $_ := set $affinity $kind $rules }}
{{- end }}
{{- toJson $affinity }}
{{- end }}

{{/* With quorate.container, this meets the Pod Security Standard "restricted". */}}
{{- define "quorate.pod" -}}
{{- $values := (first .).Values }}
{{- /* A service named quorate would create variables that begin with QUORATE_. */}}
{{- $fields := dict "automountServiceAccountToken" false "enableServiceLinks" false }}
{{- if eq (last .) "node" }}
{{- /* A leader may need 40 s to hand over. */}}
{{- $_ := set $fields "terminationGracePeriodSeconds" 60 }}
{{- end }}
{{- /* Without OnRootMismatch, each start would change the modes of all files. */}}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not $values.userFromPlatform }}
{{- $security = merge $security (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
{{- range list "containers" "volumes" "restartPolicy" "securityContext" "serviceAccountName" "imagePullSecrets" "nodeSelector" "affinity" "tolerations" "priorityClassName" "initContainers" "topologySpreadConstraints" }}
{{- if hasKey ($values.podSpec | default dict) . }}
{{- fail (printf "podSpec must not have %s, because the chart sets this field. values.yaml lists the values for it" .) }}
{{- end }}
{{- end }}
{{- $account := $values.serviceAccount }}
{{- if has (last .) (list "backup" "verify" "repair") }}
{{- $account = $values.backup.serviceAccount | default $account }}
{{- end -}}
securityContext: {{ include "quorate.override" (list $security $values.podSecurityContext) }}
{{- range $name, $value := include "quorate.override" (list $fields $values.podSpec) | fromJson }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- with $account }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with include "quorate.affinity" . | fromJson }}
affinity: {{ toJson . }}
{{- end }}
{{- with $values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with $values.initContainers }}
initContainers: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- /* The last lines of the log name the reason of an exit. */ -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ include "quorate.override" (list $security .Values.securityContext) }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}

{{- define "quorate.tmp" -}}
- {name: tmp, emptyDir: {{ .Values.tmp | default dict | toJson }}}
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
{{- if .Values.seatsOnly }}
- {name: QUORATE_CLUSTER__SEATS_ONLY, value: "true"}
{{- end }}
{{- include "quorate.items" .Values.extraEnv }}
{{- end }}

{{/* The variables for [cluster.peers], as a map. */}}
{{- define "quorate.peers" -}}
{{- range $index := until (int .Values.replicas) }}
QUORATE_CLUSTER__PEERS__{{ add1 $index }}: "tcp://{{ $.Release.Name }}-{{ add1 $index }}.{{ include "quorate.domain" $ }}:7401"
{{- end }}
{{- end }}

{{- define "quorate.nodeMounts" -}}
- {name: configuration, mountPath: /etc/quorate/config, readOnly: true}
{{- /* The whole directory, because a file with a subPath would keep its old certificate. */}}
- {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- include "quorate.items" .Values.extraVolumeMounts }}
{{- end }}

{{- define "quorate.nodeVolumes" -}}
- name: configuration
  downwardAPI:
    items:
      - path: quorate.toml
        fieldRef: {fieldPath: "metadata.annotations['quorate/config']"}
- name: identity
  {{ include "quorate.secret" (print .Release.Name "-identity") }}
{{ include "quorate.tmp" . }}
{{- include "quorate.items" .Values.extraVolumes }}
{{- end }}

{{/* The claim of a pod has this name, followed by that of the pod. */}}
{{- define "quorate.claimPrefix" -}}
{{- $generation := .Values.storage.generation | default 1 | int -}}
data{{ if gt $generation 1 }}-{{ $generation }}{{ end }}
{{- end }}

{{/* The first generation has no label, because the claim template of an installed 0.1.3 cannot get one. */}}
{{- define "quorate.claimLabels" -}}
{{- $generation := .Values.storage.generation | default 1 | int }}
{{- $labels := .Values.storage.labels | default dict | deepCopy }}
{{- if gt $generation 1 }}
{{- $_ := set $labels "quorate/generation" (toString $generation) }}
{{- end }}
{{- toJson $labels }}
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

{{/* The backup and its verification have the same variables, mounts and volumes. */}}
{{- define "quorate.backupEnv" -}}
- {name: QUORATE_ENDPOINTS, value: {{ include "quorate.endpoints" . | quote }}}
- {name: QUORATE_IDENTITY, value: /etc/quorate/identity}
- {name: QUORATE_ARCHIVE, value: {{ include "quorate.archive" . }}}
{{- include "quorate.items" .Values.extraEnv }}
{{- end }}

{{- define "quorate.backupMounts" -}}
- {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- if .Values.backup.claim }}
- {name: archive, mountPath: /var/lib/quorate-backup}
{{- end }}
{{- include "quorate.items" .Values.extraVolumeMounts }}
{{- end }}

{{- define "quorate.backupVolumes" -}}
- name: identity
  {{ include "quorate.secret" (.Values.backup.identity | default (print .Release.Name "-backup")) }}
{{ include "quorate.tmp" . }}
{{- with .Values.backup.claim }}
- name: archive
  persistentVolumeClaim: {claimName: {{ quote . }}}
{{- end }}
{{- include "quorate.items" .Values.extraVolumes }}
{{- end }}
