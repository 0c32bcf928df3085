#!/usr/bin/env bash
# The manifests for Envoy Gateway and Istio name services and ports that the chart renders.
# shellcheck source=packaging/checks/helm.sh
source "${BASH_SOURCE[0]%/*}/helm.sh"

# Succeeds if $1, written as SERVICE.NAMESPACE:PORT, is a rendered service's port for Envoy without TLS.
is_served() {
    jq -e --arg address "$1" 'any(.[] | select(.kind == "Service");
        "\(.metadata.name).\(.metadata.namespace):\(.spec.ports[] | select(.name == "grpc").port)" == $address)' all.json
}

to_json <"$repository/packaging/helm/envoy-gateway.yaml" >envoy-gateway.json
to_json <"$repository/packaging/helm/istio.yaml" >istio.json
envoy_gateway=$(jq -r '.[0].spec.extProc[].backendRefs[] | "\(.name).\(.namespace):\(.port)"' envoy-gateway.json)
istio=$(jq -r '.. | .socket_address? // empty | "\(.address | rtrimstr(".svc.cluster.local")):\(.port_value)"' istio.json)

claim "Envoy Gateway and Istio name the Envoy port of a DaemonSet and of a tier"
template --namespace rlnode | to_json >all.json
prints '^true' is_served "$envoy_gateway"
prints '^true' is_served "$istio"
template --namespace rlnode --set tier.members=3 | to_json >all.json
prints '^true' is_served "$envoy_gateway"
prints '^true' is_served "rlnode-tier.${istio#*.}"
template --namespace rlnode --set listeners.envoy=false | to_json >all.json
prints '^false' is_served "$envoy_gateway"

claim "the ReferenceGrant lets the policy use its service"
jq -e '. as [$policy, $grant] | $policy.spec.extProc[0].backendRefs[0] as $service
    | $grant.spec.from[0].namespace == $policy.metadata.namespace
    and $grant.metadata.namespace == $service.namespace
    and $grant.spec.to[0].name == $service.name' envoy-gateway.json >/dev/null

claim "the keep-alive's timeout is below its interval, as Envoy Gateway requires"
jq -e '.[0].spec.extProc[0].backendSettings.http2.connectionKeepalive
    | map_values(rtrimstr("s") | tonumber) | .timeout < .interval' envoy-gateway.json >/dev/null
