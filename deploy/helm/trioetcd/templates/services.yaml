apiVersion: v1
kind: Service
metadata: {{- include "trioetcd.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "trioetcd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata: {{- include "trioetcd.metadata" (list . "-headless") | nindent 2 }}
  {{- if .Values.restore.enabled }}
  annotations:
    trioetcd/restoring: "true" # tells the next upgrade of the restore, even if its Job was deleted
  {{- end }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members have to find each other before they are ready
  selector: {{- include "trioetcd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
