{{- if .Values.networkPolicy.enabled }}
{{- $selector := include "quorate.selector" (list . "node") }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote .Release.Name }}
  {{- include "quorate.metadata" (list . "node") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7401}]
      from:
        - podSelector:
            matchLabels: {{- $selector | nindent 14 }}
    - ports: [{port: 7400}, {port: 7402}, {port: 7450}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: {{ quote .Release.Name }}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
    {{- /* An empty list would admit everybody. */}}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{port: 7403}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
