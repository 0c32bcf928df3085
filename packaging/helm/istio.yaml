# Sends the requests of Istio's ingress gateway to the release `rlnode` in the namespace `rlnode`.
# "Envoy Gateway and Istio" in docs/operate/kubernetes.md says what to change.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: { name: rlnode, namespace: istio-system }
spec:
  workloadSelector:
    labels: { istio: ingressgateway }
  configPatches:
    - applyTo: HTTP_FILTER
      match: { context: GATEWAY }
      patch:
        operation: INSERT_FIRST
        value:
          # Istio uses the filter's usual name for inference pools, whose routes would override these settings.
          name: rlnode
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.ext_proc.v3.ExternalProcessor
            grpc_service:
              envoy_grpc: { cluster_name: rlnode }
            failure_mode_allow: true    # false denies requests when the nodes fail
            message_timeout: 30s        # a flooded Envoy is late itself
            request_attributes: [source.address]
            response_attributes: [response.code]
            # The node asks for the responses that it needs.
            processing_mode: { response_header_mode: SKIP }
            allow_mode_override: true
    # With more requests on each connection, a small flood switches the limits off.
    - applyTo: NETWORK_FILTER
      match:
        context: GATEWAY
        listener:
          filterChain:
            filter: { name: envoy.filters.network.http_connection_manager }
      patch:
        operation: MERGE
        value:
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
            http2_protocol_options: { max_concurrent_streams: 100 }
    # Istio's own cluster for the service has no health checks.
    - applyTo: CLUSTER
      match: { context: GATEWAY }
      patch:
        operation: ADD
        value:
          name: rlnode
          type: STRICT_DNS
          load_assignment:
            cluster_name: rlnode
            endpoints:
              - lb_endpoints:
                  - endpoint:
                      address:
                        # For a tier, begin the name with rlnode-tier.
                        socket_address: { address: rlnode.rlnode.svc.cluster.local, port_value: 8081 }
          connect_timeout: 5s
          # Without these two, a flood switches the limits off.
          circuit_breakers:
            thresholds: [{ max_requests: 1000000, max_pending_requests: 1000000 }]
          typed_extension_protocol_options:
            envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
              "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
              explicit_http_config:
                http2_protocol_options:
                  max_concurrent_streams: 256
                  connection_keepalive: { interval: 1s, timeout: 5s }
          # Requests skip a frozen node, instead of each waiting for the timeout.
          common_lb_config: { healthy_panic_threshold: { value: 0 } }
          health_checks:
            - grpc_health_check: {}
              # In a rollout, only a new connection reaches the new pod.
              reuse_connection: false
              timeout: 2s
              interval: 0.5s
              no_traffic_interval: 0.5s
              unhealthy_threshold: 1
              healthy_threshold: 1
