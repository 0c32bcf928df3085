apiVersion: v2
name: rlnode
description: A clustered in-memory rate limiter that runs on every host, or as a tier of a few members
type: application
# scripts/package sets both versions of the packaged chart to that of the binary.
version: 0.10.0
appVersion: 0.10.0
# The pods use the `sleep` action of `preStop`.
kubeVersion: ">=1.30.0-0"
