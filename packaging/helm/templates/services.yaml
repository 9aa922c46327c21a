{{- $selector := include "quorate.selector" (list . "node") }}
{{- $service := .Values.service | default dict }}
# Gives each node a name.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  {{- include "quorate.metadata" (list . "node" $service.headlessAnnotations) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: client, port: 7400}
    - {name: raft, port: 7401}
    - {name: admin, port: 7402}
---
# Leads applications to any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-http
  {{- include "quorate.metadata" (list . "node" $service.annotations) | nindent 2 }}
spec:
  {{- range $name, $value := omit $service "annotations" "headlessAnnotations" }}
  {{ $name }}: {{ toJson $value }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - {name: https, port: 7450, appProtocol: https}
