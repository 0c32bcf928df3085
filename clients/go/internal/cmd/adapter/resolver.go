package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"net/netip"
)

// fixedResolver gives every name the same IPv4 addresses. A resolver has no other hook than its
// connection to the name server.
func fixedResolver(ips []netip.Addr) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			// On a stream, two bytes of length precede each message.
			query := make([]byte, 512)
			if _, err := far.Read(query); err == nil {
				reply := answerQuery(query[2:], ips)
				far.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
			}
		}()
		return near, nil
	}}
}

// answerQuery follows RFC 1035, section 4.1.
func answerQuery(query []byte, ips []netip.Addr) []byte {
	const headerBytes, typeA, classIN = 12, 1, 1
	nameEnd := headerBytes + bytes.IndexByte(query[headerBytes:], 0) + 1
	if query[nameEnd+1] != typeA {
		ips = nil
	}
	reply := []byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, byte(len(ips)), 0, 0, 0, 0}
	reply = append(reply, query[headerBytes:nameEnd+4]...)
	for _, ip := range ips {
		reply = append(reply, 0xc0, headerBytes, 0, typeA, 0, classIN, 0, 0, 0, 0, 0, 4)
		reply = append(reply, ip.AsSlice()...)
	}
	return reply
}
