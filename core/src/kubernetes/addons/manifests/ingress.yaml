# Traefik on every machine, as the default class of Ingresses.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate-ingress
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: quorate-ingress}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-ingress}
rules:
  - {apiGroups: [""], resources: [nodes, secrets, services], verbs: [get, list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
  - apiGroups: [networking.k8s.io]
    resources: [ingressclasses, ingresses]
    verbs: [get, list, watch]
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-ingress}
roleRef: {kind: ClusterRole, name: quorate-ingress}
subjects:
  - {kind: ServiceAccount, name: traefik, namespace: quorate-ingress}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: traefik, namespace: quorate-ingress}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik
      priorityClassName: system-node-critical
      containers:
        - name: traefik
          image: docker.io/library/traefik:v3.7.1
          args:
            - --entrypoints.web.address=:8000
            - --entrypoints.websecure.address=:8443
            - --entrypoints.websecure.http.tls=true
            - --ping=true
            - --providers.kubernetesingress.ingressendpoint.publishedservice=$(SERVICE)
            # The pods of a dead machine stay in their Service until its Node has failed.
            - --serverstransport.forwardingtimeouts.dialtimeout=3s
            - --global.checknewversion=false
          env: [{name: SERVICE, value: quorate-ingress/traefik}]
          readinessProbe:
            httpGet: {path: /ping, port: 8080}
            periodSeconds: 3
            timeoutSeconds: 10
          resources: {requests: {cpu: 20m, memory: 64Mi}}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: quorate-ingress}
spec:
  type: LoadBalancer
  # Traefik sees the client's address, and no request goes to the Traefik of a dead machine.
  externalTrafficPolicy: Local
  selector: {app: traefik}
  ports:
    - {name: web, port: 80, targetPort: 8000, nodePort: 30080}
    - {name: websecure, port: 443, targetPort: 8443, nodePort: 30043}
