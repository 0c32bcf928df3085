// Package rlnode is a client for rlnode, a clustered rate limiter.
//
// A [Client] sends checks to a node over UDP, a unix socket, or TCP with or without TLS:
//
//	answer, err := client.Check(ctx, rlnode.Request{Key: "alice", Endpoint: "GET /"})
//
// A denial is an [Answer], and not an error. So is a silent node: the client's [Policy] then
// decides, and [Answer.Silence] names the cause.
//
// [Client.Reserve] serves calls whose cost is known only afterwards. The package
// [rlnode/httplimit] has middleware for net/http.
//
// docs/connect/clients.md describes the behaviour that the clients of all languages share, and
// docs/reference/protocol.md specifies the frames.
package rlnode
