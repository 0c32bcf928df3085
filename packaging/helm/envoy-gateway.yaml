# Sends the requests of the Gateway `front` in the namespace `shop` to the release `rlnode` in the
# namespace `rlnode`. "Envoy Gateway and Istio" in docs/operate/kubernetes.md says what to change.
# Envoy Gateway allows a caller 100 requests on each connection. Let no ClientTrafficPolicy raise
# `http2.maxConcurrentStreams`, or a small flood switches the limits off.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyExtensionPolicy
metadata: { name: rlnode, namespace: shop }
spec:
  targetRefs: [{ group: gateway.networking.k8s.io, kind: Gateway, name: front }]
  extProc:
    - backendRefs: [{ name: rlnode, namespace: rlnode, port: 8081 }]
      failOpen: true        # false denies requests when the nodes fail
      messageTimeout: 30s   # a flooded Envoy is late itself
      processingMode:
        request: { attributes: [source.address] }
        response: { attributes: [response.code] }
        allowModeOverride: true   # the node asks for the responses that it needs
      backendSettings:
        timeout: { tcp: { connectTimeout: 5s } }
        # Without these two, a flood switches the limits off.
        circuitBreaker: { maxParallelRequests: 1000000, maxPendingRequests: 1000000 }
        http2: { maxConcurrentStreams: 256, connectionKeepalive: { interval: 6s, timeout: 5s } }
        # Requests skip a frozen node, instead of each waiting for the timeout.
        healthCheck:
          panicThreshold: 0
          active: { type: GRPC, timeout: 2s, interval: 500ms, unhealthyThreshold: 1, healthyThreshold: 1 }
---
# The policy needs this permission to use a service in another namespace.
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: { name: rlnode, namespace: rlnode }
spec:
  from: [{ group: gateway.envoyproxy.io, kind: EnvoyExtensionPolicy, namespace: shop }]
  to: [{ group: "", kind: Service, name: rlnode }]
