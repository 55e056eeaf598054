{{- if include "sheepdog.metadata" . }}
{{- $name := print .Release.Name "-metadata" }}
{{- $labels := include "sheepdog.labels" (list . "metadata") }}
{{- $host := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $tls := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $tls }}
{{- $new := genSelfSignedCert $name nil (list $host) 3650 }}
{{- $tls = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
# Backup programs find the changed blocks of snapshots here. An upgrade keeps the certificate.
apiVersion: cbt.storage.k8s.io/v1beta1
kind: SnapshotMetadataService
metadata: {name: {{ .Values.driver.name }}, labels: {{ $labels }}}
spec:
  address: {{ $host }}:50051
  audience: {{ .Values.driver.name }}
  caCert: {{ get $tls "tls.crt" }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}, labels: {{ $labels }}}
type: kubernetes.io/tls
data: {{ toJson $tls }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  selector: {{ include "sheepdog.labels" (list . "controller") }}
  ports: [{name: grpc, port: 50051}]
{{- end }}
