displayName: rlnode
type: middleware
import: rlnode
summary: Checks each request with the rlnode node on this host.
testData:
  failureMode: local
