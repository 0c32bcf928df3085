//go:build !race

package rlnode

import (
	"context"
	"net"
	"testing"

	"rlnode/internal/fakenode"
)

const batchSize = 64

// startThrifty starts a node that allocates nothing, because AllocsPerRun counts every goroutine.
// It needs each request in one read, and answers 1 or batchSize records.
func startThrifty(t *testing.T, network string) string {
	answers := make([]fakenode.Answer, batchSize)
	for i := range answers {
		answers[i] = fakenode.Answer{Allowed: true, Name: "per-key"}
	}
	replies := map[byte][]byte{1: fakenode.EncodeReply(0, answers[0]), batchSize: fakenode.EncodeReply(0, answers...)}
	request := make([]byte, frameBytesMax)
	reply := func() []byte {
		if request[3] == kindHello {
			request[3] = kindWelcome
			return request[:headerBytes]
		}
		copy(replies[request[18]][8:16], request[8:16])
		return replies[request[18]]
	}

	if network == "udp" {
		conn, err := net.ListenUDP(network, &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		wantError(t, err, nil)
		t.Cleanup(func() { conn.Close() })
		go func() {
			for {
				_, sender, err := conn.ReadFromUDPAddrPort(request)
				if err != nil {
					return
				}
				conn.WriteToUDPAddrPort(reply(), sender)
			}
		}()
		return conn.LocalAddr().String()
	}
	scheme, address := "", fakenode.SocketPath(t, network)
	if network == "tcp" {
		scheme, address = "tcp://", "127.0.0.1:0"
	}
	listener, err := net.Listen(network, address)
	wantError(t, err, nil)
	t.Cleanup(func() { listener.Close() })
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for _, err := conn.Read(request); err == nil; _, err = conn.Read(request) {
			conn.Write(reply())
		}
	}()
	return scheme + listener.Addr().String()
}

func TestACheckAllocatesNothing(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		client := open(t, Options{OnSilence: Deny()}, startThrifty(t, network))
		ctx, cancel := context.WithCancel(background)
		defer cancel()
		wantAllowed := func(answer Answer, err error) {
			if err != nil || !answer.Allowed {
				t.Fatal(answer, err)
			}
		}
		calls := numberedCalls(batchSize)
		for name, run := range map[string]func(){
			"a plain check": func() { wantAllowed(client.Check(ctx, alice)) },
			"a check with an attribute and a cost": func() {
				wantAllowed(client.Check(ctx, Request{
					Key:        "alice",
					Attributes: []Attribute{{Name: "plan", Value: network}},
					Costs:      []Cost{{Unit: "bytes", Amount: int64(len(network))}},
				}))
			},
			"a batch": func() {
				err := client.Batch(ctx, calls)
				wantAllowed(calls[batchSize-1].Answer, err)
			},
		} {
			for _, isPadded := range []bool{false, true} {
				client.routes[0].isPadded.Store(isPadded)
				if allocations := testing.AllocsPerRun(200, run); allocations != 0 {
					t.Errorf("%s (padded: %v) allocates %v times", name, isPadded, allocations)
				}
			}
		}
	})
}
