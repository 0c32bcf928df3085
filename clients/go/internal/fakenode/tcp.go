package fakenode

import (
	"crypto/tls"
	"net"
	"slices"
	"testing"
)

// TCP describes a node on TCP. The zero value welcomes every client at a free port, without TLS.
type TCP struct {
	Listen string
	TLS    *tls.Config
	// Greet answers a hello.
	Greet func(*Hello)
}

// A Hello is the first frame of a TCP connection.
type Hello struct {
	Frame
	Token string
	// Closed is closed when the connection has ended.
	Closed chan struct{}
}

// Welcome accepts the hello. Like a goaway, it has bytes that a client must skip.
func (h *Hello) Welcome() { h.Send(encodeFrame(6, h.ID, 0, []byte("later"))) }

// GoAway asks the client to leave the connection of the frame.
func (f *Frame) GoAway() { f.Send(encodeFrame(7, 0, 0, []byte("later"))) }

// Start runs the node until the end of the test.
func (c TCP) Start(t testing.TB, handle func(*Frame)) *Node {
	t.Helper()
	if c.Listen == "" {
		c.Listen = "127.0.0.1:0"
	}
	if c.Greet == nil {
		c.Greet = (*Hello).Welcome
	}
	listener, err := net.Listen("tcp", c.Listen)
	if err != nil {
		t.Fatal(err)
	}
	scheme := "tcp://"
	if c.TLS != nil {
		scheme, listener = "tls://", tls.NewListener(listener, c.TLS)
	}
	n := &Node{Address: scheme + listener.Addr().String(), handle: handle}
	t.Cleanup(n.Stop)
	n.accept(listener, func(conn net.Conn) { n.readSession(conn, c.Greet) })
	return n
}

// Hellos returns the hellos that have arrived.
func (n *Node) Hellos() []*Hello {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.hellos)
}

func (n *Node) readSession(conn net.Conn, greet func(*Hello)) {
	defer conn.Close()
	b := make([]byte, 20+256)
	size, err := readFrame(conn, b, true)
	if err != nil {
		return
	}
	if string(b[:4]) != "RL\x01\x05" || le.Uint32(b[16:]) != 0 {
		panic("fakenode: the first frame is no hello")
	}
	hello := &Hello{
		Frame:  Frame{ID: le.Uint64(b[8:]), Send: func(b []byte) { conn.Write(b) }, HangUp: func() { conn.Close() }},
		Token:  string(b[20:size]),
		Closed: make(chan struct{}),
	}
	defer close(hello.Closed)
	n.mu.Lock()
	n.hellos = append(n.hellos, hello)
	n.mu.Unlock()
	greet(hello)
	n.readConnection(conn, true)
}
