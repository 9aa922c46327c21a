{{- $labels := merge dict (.Values.monitoring.labels | default dict) (.Values.commonLabels | default dict) }}
{{- if .Values.monitoring.podMonitor }}
{{- /* The alert rules tell the components apart by the start of their job. */}}
{{- range $component, $job := dict "node" "quorate" "backup" "backup-quorate" "mirror" "mirror-quorate" "relay" "relay-quorate" }}
{{- if or (eq $component "node") (get $.Values $component | default dict).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{ toJson $labels }}
  annotations: {{ $.Values.commonAnnotations | default dict | toJson }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 10s
      relabelings:
        - {targetLabel: job, replacement: {{ $job }}-{{ $.Release.Name }}.{{ $.Release.Namespace }}}
        # The address of a pod changes, and its name stays.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote .Release.Name }}
  labels: {{ toJson $labels }}
  annotations: {{ .Values.commonAnnotations | default dict | toJson }}
spec: {{- .Files.Get "alerts.yml" | required "the chart lacks alerts.yml" | nindent 2 }}
{{- end }}
