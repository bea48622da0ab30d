# A page from a volume, behind an Ingress. A volume stays on its machine, so each of three machines
# gets a pod with a volume of its own.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shop}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {app: shop}}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
      containers:
        - name: web
          image: docker.io/library/busybox:1.37.0
          command: [sh, -c, "hostname >> /pages/index.html; exec httpd -f -h /pages"]
          volumeMounts: [{name: pages, mountPath: /pages}]
  volumeClaimTemplates:
    - metadata: {name: pages}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{port: 80}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
    - http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}
